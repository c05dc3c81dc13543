#!/usr/bin/env bash
# `prepare.sh ROOT` builds a Debian system with podman in the folder ROOT. It installs nothing on this machine.
#
# This is the only step that needs the network, and it uses only the Debian mirror that apt uses here. ROOT also gets:
#   /debian.tar   a minimal Debian system, which replaces the base image of the Containerfile
#   /packages     an apt repository with all that the images install
set -euo pipefail

root=$1
# What the Containerfile and stand-ins/Containerfile install, and the dependencies of the Debian package.
image_packages=(adduser ca-certificates curl jq tzdata mariadb-server-core mariadb-client-core)
# shellcheck source=deploy/containers/debian.sh
source "$(dirname "${BASH_SOURCE[0]}")/debian.sh"
tools=(aardvark-dns apt-utils catatonit crun iproute2 netavark nftables podman podman-compose python3-yaml)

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

install_debian
write_base_image
install_tools
