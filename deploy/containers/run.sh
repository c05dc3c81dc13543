#!/usr/bin/env bash
# `run.sh FOLDER QIANG [PATTERN...]` runs the tests in this folder, or those whose names contain a pattern, with the
# binary QIANG in the image. FOLDER keeps the Debian system and the images' layers from one run to the next.
set -euo pipefail

here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
folder=$1
binary=$2
root=$folder/root

prepare_once() {
    local stamp
    stamp=$(cat "$here"/{debian,prepare}.sh | cksum)
    [[ $(cat "$folder/prepared" 2>/dev/null) != "$stamp" ]] || return 0
    echo "building a Debian system with podman in $root, once: a few minutes" >&2
    rm -rf --one-file-system "$folder/prepared" "$root"
    if ! "$here/prepare.sh" "$root" &>"$folder/prepare.log"; then
        tail -n 20 "$folder/prepare.log" >&2
        exit 1
    fi
    echo "$stamp" >"$folder/prepared"
}

# A development binary may load libraries from its build folder. The base image gets those, at the same paths. It gets
# no library of this system, so the tests fail if the image lacks one.
copy_private_libraries() {
    local library
    mkdir -p "$1"
    while read -r library; do
        install -D "$library" "$1/$library"
    done < <(ldd "$binary" | sed -nE '\#=> (/usr)?/lib#d; s#.* => (/.*) \(0x.*#\1#p')
}

copy_inputs() {
    rm -rf "$root/input"
    install -D --strip "$binary" "$root/input/qiang"
    copy_private_libraries "$root/input/libraries"
    install "$(command -v helm)" "$root/usr/local/bin/helm"
}

# The containers get no cgroups, because those belong to this machine, and no limit above this process's own.
configure_podman() {
    local processes
    processes=$(ulimit -Hu | sed s,unlimited,-1,)
    cat >"$root/etc/containers/containers.conf" <<TEXT
[containers]
cgroups = "disabled"
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=$processes:$processes"]
log_driver = "k8s-file"
pids_limit = 0

[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
TEXT
}

umask 022
mkdir -p "$folder"
exec {lock}>"$folder/lock"
flock "$lock"
prepare_once
copy_inputs
configure_podman
patterns=()
for pattern in "${@:3}"; do patterns+=(-k "$pattern"); done
"$here/enter.sh" "$root" "$here/../.." python3 -B -m unittest discover --verbose --buffer --durations 5 \
    --start-directory /checkout/deploy/containers "${patterns[@]}"
