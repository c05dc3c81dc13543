#!/usr/bin/env bash
# Runs the chart's restore script against mocks of the nodes and of qiang. `deploy/check lint` runs this test.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/archive"
touch "$work/backup.qiang"

# A node's URL is its state. A "late" node gets a cluster during the restore.
curl() {
    case ${*: -1} in
        waiting/*) echo 'this node has no cluster yet' ;;
        late/*) [[ -e ${VOLUME:?}/restored ]] || echo 'this node has no cluster yet' ;;
        member/*) echo 'no quorum' ;;
        silent/*) return 7 ;;
    esac
}

# Writes its first argument to the new directory, unless it is told to fail or lacks exactly one purpose.
qiang() {
    [[ $(printf '%s\n' "$@" | grep -cxE -e '--(replace|copy)') == 1 ]] || return 3
    [[ $* != *--fail* ]] || return 2
    mkdir "${VOLUME:?}/restored" && echo "$1" >"$VOLUME/restored/content"
    [[ $* != *--copy* ]] || touch "$VOLUME/restored/admin.token"
}
export -f curl qiang

# expect NAME RESULT NODES BACKUP [ARGUMENT]...: RESULT is the content of the node's directory, and then the exit code.
expect() {
    local status=0 result volume
    volume=$(mktemp -d "$work/volume-XXXXXX")
    mkdir "$volume/data"
    echo old >"$volume/data/content"
    NODES=$3 BACKUP=$work/$4 VOLUME=$volume WAIT_SECONDS=0 RESTART_COMMAND=restart \
        bash "$(dirname "${BASH_SOURCE[0]}")/qiang/files/restore.sh" "${@:5}" &>/dev/null || status=$?
    result="$(<"$volume/data/content") exit $status"
    grep -qrx old "$volume" || result+=', and the old directory is gone'
    [[ ! -e $volume/data/admin.token ]] || result+=', and a token that no node accepts is left'
    [[ $result == "$2" ]] || {
        printf 'restore test "%s": expected "%s", but got "%s"\n' "$1" "$2" "$result" >&2
        exit 1
    }
}

expect 'a directory is an archive' 'restore exit 0' 'waiting waiting' archive
expect 'a file is a single backup' 'restore exit 0' 'waiting waiting' backup.qiang
expect 'a copy replaces nothing' 'restore exit 0' 'waiting waiting' archive --copy
expect 'a node with data prevents the restore' 'old exit 1' 'waiting member' archive
expect 'a silent node prevents the restore' 'old exit 1' 'waiting silent' archive
expect 'a cluster that appears during the restore prevents it' 'old exit 1' 'waiting late' archive
expect 'a failed restore changes nothing' 'old exit 2' 'waiting waiting' archive --fail
