#!/usr/bin/env bash
# `systemd.sh FOLDER QIANG OLD_QIANG OLD_COMMIT [COMMANDS]` runs runbooks.sh on seven machines that boot a real systemd, with
# real ssh and apt. They start with the previous release. FOLDER keeps their Debian system from one run to the next.
#
# The machines have no route to any other one, and cannot set the clock or a kernel setting. They end with this script.
set -euo pipefail

here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
repository=$(realpath "$here/../..")
operator=10.0.0.9
addresses=(10.0.0.1 10.0.0.2 10.1.0.1 10.1.0.2 10.1.0.3 10.2.0.1 "$operator")

prepare_once() {
    local stamp
    stamp=$(cat "$here/prepare.sh" "$repository/deploy/containers/debian.sh" | cksum)
    [[ $(cat prepared 2>/dev/null) != "$stamp" ]] || return 0
    echo "building a Debian system in $PWD, once: a few minutes" >&2
    rm -rf --one-file-system prepared base
    "$here/prepare.sh" "$PWD/base" &>prepare.log || { tail -n 20 prepare.log >&2 && exit 1; }
    echo "$stamp" >prepared
}

# Usage: package BINARY FILES VERSION FOLDER. It stands in for cargo-deb, which cannot package a development binary.
package() {
    local library
    rm -rf tree
    install -D --strip "$1" tree/usr/bin/qiang
    install -D -m 644 -t tree/usr/lib/systemd/system "$2"/*.service
    install -D -m 644 -t tree/etc/qiang "$2"/{node.toml,archive.env}
    install -D -t tree/DEBIAN "$2"/post{inst,rm}
    printf '/etc/qiang/%s\n' node.toml archive.env >tree/DEBIAN/conffiles
    printf '%s\n' 'Package: qiang' "Version: $3" 'Architecture: all' 'Maintainer: test' 'Description: test' >tree/DEBIAN/control
    dpkg-deb -Znone --build tree "$4"
    # A development binary may load libraries from a home directory, which the units cannot read.
    while read -r library; do
        install --compare "$library" base/usr/lib
    done < <(ldd "$1" | sed -nE '\#=> (/usr)?/lib#d; s#.* => (/.*) \(0x.*#\1#p')
}

boot() {
    mkdir -p "/sys/fs/cgroup/$1" "/machines/$1"/{upper,work,root}
    cd "/machines/$1"
    echo $BASHPID >"/sys/fs/cgroup/$1/cgroup.procs"
    mount -t overlay -o lowerdir=/lower,upperdir=upper,workdir=work overlay root
    # The defaults preallocate 64 MiB, and suit machines that are not shared.
    printf '[Service]\nEnvironment=QIANG_STORAGE__WAL_WARM_BYTES=0 QIANG_PEER__ELECTION_TIMEOUT_MS=1000\n' |
        install -D -m 644 /dev/stdin root/etc/systemd/system/qiang.service.d/shared.conf
    exec systemd-nspawn --boot --directory root --machine "m${1//./-}" --register=no --keep-unit --console=passive \
        --resolv-conf=off --link-journal=no --capability=CAP_NET_ADMIN --bind-ro /share "--network-namespace-path=/run/netns/$1"
}

# Usage: on ADDRESS COMMAND
on() {
    nsenter --all --target "$(head -1 "/sys/fs/cgroup/$1/payload/init.scope/cgroup.procs")" \
        env -i PATH=/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive bash -ec "cd; $2"
}

# The first process of the new namespaces.
run_inside() {
    local address
    mount --bind base base
    mount --bind base base/lower
    mount --bind machines base/machines
    mount --bind share base/share
    cd base
    mount -t proc proc proc
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 none sys/fs/cgroup
    mount -t tmpfs tmpfs run
    mount -t tmpfs tmpfs tmp
    mount -t devpts -o newinstance devpts dev/pts
    pivot_root . outside
    cd /
    export PATH=/usr/sbin:/usr/bin
    umount --lazy /outside
    ip link add lan up type bridge
    for address in "${addresses[@]}"; do
        ip netns add "$address"
        ip link add "v$address" up master lan type veth peer eth0 netns "$address"
        ip -n "$address" -batch - <<<"address add $address/14 dev eth0"$'\nlink set eth0 up\nlink set lo up'
        boot "$address" &>"/machines/$address.log" &
    done
    for address in "${addresses[@]}"; do
        until on "$address" 'systemctl is-active ssh' &>/dev/null; do
            ((SECONDS < 180)) || { cat "/machines/$address.log" >&2 && exit 1; }
            sleep 1
        done
    done
    on "$operator" "cp -r /share/packages/* .; repository=/share; source /share/runbooks.sh; $1" && return
    for address in "${addresses[@]}"; do on "$address" "journalctl --unit 'qiang*'" >"/machines/$address.log" || true; done
    echo "a runbook has failed; the folder machines has each machine's log" >&2
    return 1
}

if (($$ == 1)); then
    run_inside "$1"
    exit
fi

((EUID == 0)) || { echo 'the machines are namespaces, so they need root' >&2 && exit 1; }
new=$(realpath -e "$2") old=$(realpath -e "$3")
umask 022
mkdir -p "$1"
cd "$1"
exec {lock}>lock
flock "$lock"
prepare_once
rm -rf --one-file-system machines share
mkdir -p machines share/packages/new share/old
git -C "$repository" archive "$4" server/package docs/operations/production.md | tar --extract --directory share/old
package "$old" share/old/server/package 1 share/packages
package "$new" "$repository/server/package" 2 share/packages/new
cp -r "$repository/docs" "$here/runbooks.sh" share

cgroup=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)/qiang-$$
mkdir "$cgroup"
trap 'find "$cgroup" -depth -type d -exec rmdir {} +' EXIT
(
    echo $BASHPID >"$cgroup/cgroup.procs"
    exec timeout --foreground --signal KILL 40m unshare --net --mount --pid --ipc --uts --cgroup --kill-child \
        env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin "$here/systemd.sh" "${5:-all_runbooks production}"
)
