#!/usr/bin/env bash
# Runs the chart's rollout script against a mock of the Kubernetes API. `deploy/check lint` runs this test.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
echo token >"$work/token"
files=$(dirname "${BASH_SOURCE[0]}")/qiang/files
sed "s|^account=.*|account=$work|" "$files/api.sh" "$files/rollout.sh" >"$work/rollout.sh"

# The first line of $work/states describes the pods p0 and p1 of data centre a, and p2 and p3 of b. A pod is "old" or
# "new". An unready pod has a suffix:
#   !  it does not start    ~  it runs without a quorum    ?  it cannot be scheduled
#   -  its machine is silent    x  its deletion is overdue
curl() {
    cat >/dev/null
    local url=${*: -1}
    case $url in
        */statefulsets\?*)
            jq --null-input '{items: [("a", "b") | {
                spec: {replicas: 2, template: {metadata: {labels: {"qiang/dc": .}}}}, status: {updateRevision: "new"}}]}'
            ;;
        */pods\?*)
            head -n 1 "$work/states" | jq --raw-input '
                def condition($type; $holds): {type: $type, status: (if $holds then "True" else "False" end)};
                {items: split(" ") | to_entries | map(.value[3:] as $state | {
                    metadata: {
                        name: "p\(.key)", uid: "u\(.key)",
                        deletionTimestamp: (if $state == "x" then "2020-01-01T00:00:00Z" else null end),
                        labels: {"controller-revision-hash": .value[:3], "qiang/dc": "aabb"[.key:.key + 1]}},
                    status: {
                        containerStatuses: [{started: ($state | IN("", "~", "-"))}],
                        conditions: [condition("Ready"; $state == ""), condition("PodScheduled"; $state != "?"),
                            condition("ContainersReady"; $state | IN("", "-"))]}})}'
            ;;
        *) echo "${url#*/pods/}" >>"$work/requests" ;;
    esac
}

# Advances to the next state. After the last state, the Job times out.
sleep() {
    sed -i 1d "$work/states"
    [[ -s $work/states ]] || exit 124
}
export -f curl sleep
export work

# expect NAME RESULT STATE...: RESULT lists the evictions and deletions, and then the exit code.
expect() {
    local status=0 result
    printf '%s\n' "${@:3}" >"$work/states"
    : >"$work/requests"
    KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT=1 NAMESPACE=shop RELEASE=qiang SETTLE_SECONDS=0 \
        bash "$work/rollout.sh" >/dev/null || status=$?
    result="$(tr '\n' ' ' <"$work/requests")exit $status"
    [[ $result == "$2" ]] || {
        printf 'rollout test "%s": expected "%s", but got "%s"\n' "$1" "$2" "$result" >&2
        exit 1
    }
}

expect 'a stalled rollout deletes no pod when the quorum is lost' 'p3/eviction exit 124' \
    'old old old old' 'old old old new!' 'old! old! old! new!' 'old old old new!'
expect 'a failed repair deletes no further pod when the quorum is lost' 'p3 exit 124' \
    'old old old old!' 'old old old new!' 'old! old! old! new!'
expect 'an upgrade evicts one pod at a time' 'p1/eviction p0/eviction exit 0' \
    'old old new new' 'old new! new new' 'old new new new' 'new! new new new' 'new new new new'
expect 'a rollback deletes the broken pod' 'p3 exit 0' \
    'new new new old!' 'new new new new!' 'new new new new'
expect 'an upgrade repairs a cluster in which no pod starts' 'p0 p1 p2 p3 exit 0' \
    'old! old! old! old!' 'new! new! new! new!' 'new new new new'
expect 'no ready pod is evicted while a zone is lost' 'p0 p1 exit 0' \
    'old- old- old old' 'oldx oldx old old'
expect 'pods that never stop do not block the upgrade' 'exit 0' \
    'oldx oldx old old'
expect 'an upgrade finishes without a quorum once the survivors have started' 'p0 p1 p2 p3 exit 0' \
    'old? old? old~ old~' 'new? new? new! new!' 'new? new? new~ new~'
expect 'an upgrade fails if it breaks the survivors' 'p0 p1 p2 p3 exit 124' \
    'old? old? old~ old~' 'new? new? new! new!'
expect 'the rollout continues if the new values give the lost pods a machine' 'p0 p1 p3/eviction exit 124' \
    'old? old? old old' 'new! new! old old' 'new new old old'
expect 'a zone that the upgrade made unschedulable is not lost' 'p2 p3 exit 124' \
    'old old old! old!' 'old old new? new?'
expect 'one pod without a machine is no lost zone' 'exit 124' \
    'new? new new new'
expect 'an upgrade fails if no pod has a machine' 'exit 124' \
    'new? new? new? new?'
