#!/usr/bin/env bash
# `enter.sh ROOT CHECKOUT COMMAND...` runs the command in new namespaces, whose root folder is ROOT.
#
# They have no route to any other machine, and see this machine's cgroups and CHECKOUT only read-only. When the command
# exits, the kernel ends all containers.
set -euo pipefail

if (($$ != 1)); then
    exec unshare --net --mount --pid --ipc --uts --kill-child "${BASH_SOURCE[0]}" "$@"
fi
root=$1
checkout=$2

mount_devices() {
    local device
    mount -t tmpfs -o mode=755 tmpfs dev
    for device in full null random tty urandom zero; do
        touch "dev/$device"
        mount --bind "/dev/$device" "dev/$device"
    done
    mkdir dev/{pts,shm}
    mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
    mount -t tmpfs tmpfs dev/shm
    ln -s pts/ptmx dev/ptmx
    ln -s /proc/self/fd dev/fd
    ln -s fd/0 dev/stdin
}

cgroups=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) ||
    { echo 'podman needs a mounted cgroup2 file system' >&2 && exit 1; }
mkdir -p "$root"/{checkout,outside}
mount --bind "$root" "$root"
mount --bind -o ro "$checkout" "$root/checkout"
cd "$root"
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount --bind -o ro "$cgroups" sys/fs/cgroup
mount -t tmpfs tmpfs run
mount_devices
: >etc/resolv.conf
echo '127.0.0.1 localhost' >etc/hosts

# After a chroot, `podman exec` could not enter a container's mount namespace.
pivot_root . outside
cd /
export PATH=/usr/local/bin:/usr/sbin:/usr/bin
umount --lazy /outside
ip link set lo up
exec env --ignore-environment PATH="$PATH" HOME=/root LC_ALL=C.UTF-8 catatonit -- "${@:3}"
