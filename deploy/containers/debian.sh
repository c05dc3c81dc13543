# shellcheck shell=bash
# Functions that build a Debian system in the folder $root, from the mirror that apt uses on this machine.

: "${root:?}"
release=trixie # as in the Containerfile

# Lists the Debian mirror of apt's package lists, if it has any.
find_mirror() {
    # shellcheck disable=SC2016 # apt expands the variable.
    apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p
}

in_root() { unshare --mount --pid --fork --mount-proc="$root/proc" chroot "$root" "$@"; }

apt_get() { in_root apt-get --quiet --yes --no-install-recommends "$@"; }

install_debian() {
    local mirror scratch
    mirror=$(find_mirror)
    if [[ -z $mirror ]]; then
        echo 'apt knows no Debian mirror. Use a Debian machine, and run apt-get update first' >&2
        exit 1
    fi
    scratch=$root/installer
    mkdir -p "$scratch"
    (cd "$scratch" && apt-get download debootstrap && dpkg --extract debootstrap_*.deb .)
    DEBOOTSTRAP_DIR=$scratch/usr/share/debootstrap unshare --mount \
        "$scratch/usr/sbin/debootstrap" --variant=minbase "$release" "$root" "$mirror"
    rm -r "$scratch" "$root"/var/cache/apt/archives/*.deb
    # Like Debian's own image, skip fsync and start no service while packages are installed.
    echo force-unsafe-io >"$root/etc/dpkg/dpkg.cfg.d/unsafe-io"
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
}

proxy=
eval "$(apt-config shell proxy Acquire::http::Proxy)"
[[ -z $proxy ]] || export http_proxy=$proxy
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 TMPDIR=/tmp
umask 022
