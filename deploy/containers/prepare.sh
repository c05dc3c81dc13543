#!/usr/bin/env bash
# `prepare.sh ROOT` builds a Debian system with podman in the folder ROOT. It installs nothing on this machine.
#
# This is the only step that needs the network, and it uses only the Debian mirror that apt uses here. ROOT also gets:
#   /debian.tar   a minimal Debian system, which replaces the base image of the Containerfile
#   /packages     an apt repository with all that the images install
set -euo pipefail

root=$1
release=trixie # as in the Containerfile
# What the Containerfile and stand-ins/Containerfile install, and the dependencies of the Debian package.
image_packages=(adduser ca-certificates curl jq tzdata mariadb-server-core mariadb-client-core)
tools=(aardvark-dns apt-utils catatonit crun iproute2 netavark nftables podman podman-compose python3-yaml)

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

# The image installs from /packages, which the tests mount while they build.
write_base_image() {
    local sources=$root/etc/apt/sources.list mirror_line
    mirror_line=$(<"$sources")
    echo 'deb [trusted=yes] file:/packages ./' >"$sources"
    tar --create --file "$root.tar" --directory "$root" --exclude './var/lib/apt/lists/*' --exclude ./etc/resolv.conf .
    mv "$root.tar" "$root/debian.tar"
    echo "$mirror_line" >"$sources"
}

install_tools() {
    # The mirror's name must resolve as it does on this machine.
    cp /etc/hosts "$root/etc/hosts"
    mkdir -p "$root/packages/partial"
    apt_get update
    apt_get --download-only --option Dir::Cache::archives=/packages install "${image_packages[@]}"
    apt_get install "${tools[@]}"
    apt_get clean
    in_root sh -c 'cd /packages && apt-get download prometheus && apt-ftparchive packages . >Packages'
}

proxy=
eval "$(apt-config shell proxy Acquire::http::Proxy)"
[[ -z $proxy ]] || export http_proxy=$proxy
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 TMPDIR=/tmp
umask 022
install_debian
write_base_image
install_tools
