#!/usr/bin/env bash
# `prepare.sh ROOT` builds a Debian system that boots systemd. Its only source of packages is then its folder /repo.
# This is the only step that needs the network. It installs nothing on this machine.
set -euo pipefail

root=$1
# shellcheck source=deploy/containers/debian.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../deploy/containers/debian.sh"

install_debian
# The mirror's name must resolve as it does on this machine.
cp /etc/hosts "$root/etc/hosts"
mkdir -p "$root"/{repo/partial,root/.ssh,etc/systemd/system/chrony.service.d,lower,machines,outside,share}
apt_get update
apt_get install adduser apt-utils ca-certificates curl dbus iproute2 jq openssh-server procps systemd systemd-container \
    systemd-sysv tzdata
apt_get --download-only --option Dir::Cache::archives=/repo install chrony mariadb-server nginx prometheus python3
apt_get clean
in_root sh -c 'cd /repo && apt-ftparchive packages . >Packages'
in_root ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
in_root systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer console-getty.service fstrim.timer

cd "$root"
echo 'deb [trusted=yes] file:/repo ./' >etc/apt/sources.list
apt_get update
cp root/.ssh/{id_ed25519.pub,authorized_keys}
printf '%s\n' 'StrictHostKeyChecking accept-new' 'LogLevel error' >root/.ssh/config
# The machines share this machine's clock, so chrony must neither set it nor ask a server.
printf '%s\n' '[Service]' ExecStart= 'ExecStart=!/usr/sbin/chronyd -x -f /dev/null' >etc/systemd/system/chrony.service.d/alone.conf
rm usr/sbin/policy-rc.d
: >etc/resolv.conf
: >etc/machine-id
echo '127.0.0.1 localhost' >etc/hosts
