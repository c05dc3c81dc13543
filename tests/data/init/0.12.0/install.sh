#!/usr/bin/env bash
# Installs this directory on its machines. `qiang init` has written this script, and `qiang init --refresh` replaces it.
# shellcheck disable=SC2029 # Remote commands are expanded here.
set -euo pipefail
shopt -s nullglob

usage="usage: $0 [--package FILE] [--restart] [--overwrite] [HOST...]

Makes /etc/qiang on each machine equal to its folder. It starts the units that are new there, and stops those that have
moved away. Tokens and certificates take effect at once. Without HOST, it covers all machines.

  --package FILE  First install this Debian package
  --restart       Then restart the archiver, the sinks, and the nodes one at a time
  --overwrite     Discard changes that were made on a machine itself

It needs SSH access as root. The exit code is 1 if a machine was skipped, or if a step has failed."

dir=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# The exit codes after which the other machines are still installed.
CHANGED_THERE=90 UNREACHABLE=255
FOUNDING_SECONDS_MAX=120
# The units that read from the nodes.
READERS=(qiang-archive qiang-sink qiang-sink2)

say() { echo "$*" >&2; }
die() { say "error: $*" && exit 1; }

# ---- On each machine ----------------------------------------------------------------------------------------

# Reads the package from stdin. A new machine also gets chrony, which keeps its clock right.
install_package() {
    local packages=("$(mktemp --suffix .deb)")
    cat >"${packages[0]}"
    chmod 644 "${packages[0]}"
    getent passwd qiang >/dev/null || packages+=(chrony)
    DEBIAN_FRONTEND=noninteractive apt-get install --yes --quiet --allow-downgrades \
        --option Dpkg::Options::=--force-confold "${packages[@]}" </dev/null >&2
    rm "${packages[0]}"
}

# A file's checksum, without the lines that `qiang init` and this script maintain.
checksum() { sed -E '/^ *(expect|peers|QIANG_SERVER) *=/d' "$1" | sha256sum | cut -c1-64; }

# Prints the name of the file that configures a unit.
file_of() { if [[ $1 == qiang ]]; then echo node.toml; else echo "${1#qiang-}.env"; fi; }

is_in_use() { systemctl --quiet is-enabled "$1" 2>/dev/null || systemctl --quiet is-active "$1"; }

# Prints the files that were changed on this machine, and that the folder would replace or remove.
changed_here() {
    local unit name sum names=" ${installed[*]} ${files[*]} "
    for unit in "${units[@]}"; do
        name=$(file_of "$unit")
        # The package has examples of these files, which count only if their unit is in use.
        if is_in_use "$unit"; then names+="$name "; else names=${names// $name / }; fi
    done
    for name in $(tr ' ' '\n' <<<"$names" | sort -u); do
        [[ -f /etc/qiang/$name ]] || continue
        sum=$(checksum "/etc/qiang/$name")
        if grep -qsxF "$sum $name" "$record"; then continue; fi
        [[ -f $new/$name && $sum == "$(checksum "$new/$name")" ]] || echo "$name"
    done
}

# Validates the node's future files as its user, without touching the present ones.
check_node_files() {
    [[ -f $new/node.toml ]] || return 0
    local trial=$work/trial
    cp -rL /etc/qiang "$trial"
    cp "$new"/* "$trial"
    sed -i "s|/etc/qiang/|$trial/|g" "$trial/node.toml"
    chgrp -R qiang "$work"
    chmod -R g+rX "$work"
    runuser -u qiang -- qiang config check "$trial/node.toml" 2>&1 >/dev/null | sed "s|$trial/|$host/|g" >&2
}

# Prints what systemctl must do with a unit, before its files are replaced. A unit that was stopped on purpose stays so.
action_for() {
    local name
    name=$(file_of "$1")
    if ! is_in_use "$1"; then
        if [[ -f $new/$name && " ${installed[*]} " != *" $name "* ]]; then echo enable; fi
    elif [[ ! -f $new/$name ]]; then
        echo disable
    elif systemctl --quiet is-failed "$1"; then
        echo start
    elif systemctl --quiet is-active "$1"; then
        if [[ $1 == qiang ]]; then echo reload; elif ! cmp -s "$new/$name" "/etc/qiang/$name"; then echo restart; fi
    fi
}

# Makes the archiver's unit require the mount of its directory. Otherwise a machine that boots without that volume would
# start a new archive in the empty mount point.
require_archive_mount() {
    local drop_in=/etc/systemd/system/qiang-archive.service.d/require-mount.conf directory
    if [[ -f $new/archive.env ]]; then
        # As in systemd, the last assignment counts, and its value may be quoted.
        directory=$(sed -nE 's/\s+$//; s/^\s*ARCHIVE_DIRECTORY\s*=\s*//p' "$new/archive.env" | tail -n 1)
        directory=${directory#[\"\']}
        directory=${directory%[\"\']}
        directory=${directory//%/%%}
        printf '# install.sh writes this file from archive.env.\n[Unit]\nRequiresMountsFor="/%s"\n' "${directory#/}" |
            install -D -m 644 /dev/stdin "$drop_in"
    elif [[ -f $drop_in ]]; then
        rm "$drop_in"
    else
        return 0
    fi
    # This also makes systemd read a new line in /etc/fstab.
    systemctl daemon-reload
}

replace_files() {
    local name replaced=()
    for name in "${files[@]}"; do
        if cmp -s "$new/$name" "/etc/qiang/$name"; then continue; fi
        install -g qiang -m 640 "$new/$name" /etc/qiang/.next
        mv /etc/qiang/.next "/etc/qiang/$name"
        replaced+=("$name")
    done
    ((!${#replaced[@]})) || say "$host: installed ${replaced[*]}"
    for name in "${installed[@]}"; do [[ -f $new/$name ]] || rm -f "/etc/qiang/$name"; done
    for name in "${files[@]}"; do echo "$(checksum "$new/$name") $name"; done | install -m 600 /dev/stdin "$record"
    sync --file-system /etc/qiang
}

# Reads the folder from stdin. The record has the checksums of the last installation, so later changes are noticed.
install_files() {
    local record=/etc/qiang/.installed units=(qiang "${READERS[@]}") installed=() failed=() files changed unit
    local -A actions
    getent passwd qiang >/dev/null || die "$host has no qiang yet: pass --package FILE"
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    local new=$work/new
    mkdir "$new"
    tar --extract --no-same-owner --touch --directory "$new"
    files=("$new"/*)
    files=("${files[@]##*/}")
    [[ ! -f $record ]] || mapfile -t installed < <(cut -d' ' -f2- "$record")
    changed=$(changed_here)
    if [[ $changed && ! $overwrite ]]; then
        say "$host: skipped, because these files in /etc/qiang differ from the folder, and this script has not put them there:" \
            "${changed//$'\n'/, }. Copy what you want to keep into the folder, and then pass --overwrite"
        exit "$CHANGED_THERE"
    fi
    check_node_files
    for unit in "${units[@]}"; do
        actions[$unit]=$(action_for "$unit")
        # A unit is enabled only when its file is new, so that file must not arrive before the unit.
        [[ ${actions[$unit]} != enable ]] || systemctl cat "$unit" &>/dev/null ||
            die "$host has an older package without the unit $unit: pass --package FILE"
    done
    if [[ ${actions[qiang]} == reload && ! $restart && $(checksum "$new/node.toml") != "$(checksum /etc/qiang/node.toml)" ]]; then
        say "$host: its new node.toml takes effect at the next restart, for example with --restart"
    fi
    require_archive_mount
    replace_files
    # A second run would find the files in place and do nothing, so one unit's failure must not skip the others.
    for unit in "${units[@]}"; do
        case ${actions[$unit]} in
            '') continue ;;
            enable | disable) systemctl --quiet "${actions[$unit]}" --now "$unit" ;;
            *) systemctl "${actions[$unit]}" "$unit" >/dev/null ;;
        esac || { failed+=("${actions[$unit]} $unit") && continue; }
        say "$host: ${actions[$unit]} $unit"
    done
    ((!${#failed[@]})) || die "$host: systemctl has failed: ${failed[*]}"
}

# ---- On this machine ----------------------------------------------------------------------------------------

# Usage: on HOST COMMAND
on() { ssh -o ConnectTimeout=10 -o ServerAliveInterval=10 "root@$1" "$2"; }

# Usage: call HOST FUNCTION. Runs a function of the section above on that machine.
call() {
    local host=$1
    on "$host" "set -euo pipefail
        $(declare -p host overwrite restart CHANGED_THERE READERS)
        $(declare -f say die install_package checksum file_of is_in_use changed_here)
        $(declare -f check_node_files action_for require_archive_mount replace_files install_files)
        $2"
}

# Prints the machines whose folders have this file.
hosts_with() {
    local file
    for file in "$dir"/*/"$1"; do basename "$(dirname "$file")"; done
}

# Prints all machines. That of the archiver and the sinks comes last, so that the nodes know their tokens.
all_hosts() {
    local host
    for host in $(hosts_with authority.pem); do [[ -f $dir/$host/archive.env ]] || echo "$host"; done
    hosts_with archive.env
}

# An unreachable machine must not keep a revoked token valid on the others, so it is only skipped.
install_on() {
    local host status file
    for host in "$@"; do
        for file in "$dir/$host"/*; do [[ -f $file && -r $file ]] || die "$file is not a readable file"; done
        status=0
        [[ -z $package ]] || call "$host" install_package <"$package" || status=$?
        ((status)) || call "$host" install_files < <(cd "$dir/$host" && tar --create --dereference -- *) || status=$?
        case $status in
            0) ;;
            "$CHANGED_THERE" | "$UNREACHABLE") skipped+=("$host") ;;
            *) die "the installation has failed on $host, and stops here" ;;
        esac
    done
}

# Only a Prometheus on this machine that already watches this cluster is updated.
update_prometheus() {
    local from=$dir/prometheus to=/etc/prometheus file is_changed=
    cmp -s "$from/qiang-authority.pem" $to/qiang-authority.pem || cmp -s "$from/qiang.token" $to/qiang.token || return 0
    for file in "$from"/qiang*; do
        if cmp -s "$file" "$to/${file##*/}"; then continue; fi
        # Somebody may have changed a threshold there.
        if [[ $file == */qiang-alerts.yml && -f $to/qiang-alerts.yml ]]; then cp $to/qiang-alerts.yml{,.old}; fi
        install -g prometheus -m 640 "$file" $to
        is_changed=yes
    done
    for file in "$to"/qiang-{node-*,archiver,sink}.yml; do [[ -f $from/${file##*/} ]] || rm -f "$file"; done
    [[ -z $is_changed ]] || systemctl try-reload-or-restart prometheus
    grep -qs qiang-archiver.yml $to/prometheus.yml ||
        say "warning: Prometheus does not follow the archiver and the sinks. Copy their jobs from $from/prometheus.yml to $to"
}

may_found() { grep -qs '^ *expect *=' /dev/null "$dir"/*/node.toml; }

# Whether any node has data.
is_founded() {
    local host data
    for host in $(hosts_with node.toml); do
        data=$(sed -n 's/^data_dir *= *"\(.*\)".*/\1/p' "$dir/$host/node.toml")
        if on "$host" "test -e '$data/identity.json'" </dev/null 2>/dev/null; then return 0; fi
    done
    return 1
}

# With `expect`, nodes that all came back with empty disks would found a second cluster, and sell the same units again.
forbid_founding() {
    sed -i '/^ *expect *=/d' "$dir"/*/node.toml "$dir"/replaced/*/*/node.toml
    say "the cluster is founded, and this directory can found no other"
}

# Waits for a new cluster, and then removes `expect` from every file.
finish_founding() {
    local deadline=$((SECONDS + FOUNDING_SECONDS_MAX)) again="Run $0 again, so that it removes the setting expect"
    until is_founded; do
        if ((${#hosts[@]} < $(all_hosts | wc -l) || ${#skipped[@]})); then
            say "the nodes found the cluster once all of them run. $again"
            return
        fi
        ((SECONDS < deadline)) || die "the nodes have not founded the cluster; \`qiang status\` says why. $again"
        sleep 1
    done
    forbid_founding
    # shellcheck disable=SC2046 # A host is one word.
    package='' install_on $(hosts_with node.toml)
}

# An old archiver cannot read what upgraded nodes write, so it goes first.
restart_all() {
    local host unit
    # shellcheck disable=SC1091
    source "$dir/admin.env"
    for host in "${hosts[@]}"; do
        for unit in "${READERS[@]}"; do
            [[ ! -f $dir/$host/$(file_of "$unit") ]] || on "$host" "systemctl try-restart $unit" </dev/null
        done
    done
    for host in "${hosts[@]}"; do
        [[ -f $dir/$host/node.toml ]] || continue
        qiang raft wait >/dev/null || die "$host and the machines after it were not restarted"
        on "$host" 'systemctl restart qiang' </dev/null || die "the node on $host has not started; see journalctl -u qiang there"
        say "$host: restart qiang"
    done
    qiang raft wait || exit 1
}

package='' restart='' overwrite='' hosts=() skipped=()
while (($#)); do
    case $1 in
        --package)
            [[ -f ${2:-} ]] || die "--package needs the file of a Debian package, not '${2:-}'"
            package=$2 && shift
            ;;
        --restart) restart=yes ;;
        --overwrite) overwrite=yes ;;
        -h | --help) echo "$usage" && exit ;;
        -*) die "there is no option $1"$'\n'"$usage" ;;
        *)
            grep -qxF -e "$1" <<<"$(all_hosts)" || die "$dir has no folder for the machine $1"
            hosts+=("$1")
            ;;
    esac
    shift
done
((${#hosts[@]})) || mapfile -t hosts < <(all_hosts)

if may_found && is_founded; then
    forbid_founding
    # The machines that were not named may have the setting too.
    # shellcheck disable=SC2046 # A host is one word.
    package='' install_on $(hosts_with node.toml | grep -vxF -f <(printf '%s\n' "${hosts[@]}"))
fi
install_on "${hosts[@]}"
if may_found; then finish_founding; fi
update_prometheus
((!${#skipped[@]})) || die "not installed on: $(printf '%s\n' "${skipped[@]}" | sort -u | xargs)${restart:+. Nothing was restarted}"
[[ -z $restart ]] || restart_all
