#!/usr/bin/env bash
# Runs the chart's rollout script against a mock of the Kubernetes API. `deploy/check lint` runs this test.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
echo token >"$work/token"
sed "s|^account=.*|account=$work|" "$(dirname "${BASH_SOURCE[0]}")/qiang/files/rollout.sh" >"$work/rollout.sh"

# The first line of $work/states describes the pods p0 to p3: "old" or "new", followed by "!" if the pod is unready.
curl() {
    cat >/dev/null
    local url=${*: -1}
    case $url in
        */statefulsets\?*) echo '{"items": [{"spec": {"replicas": 4}, "status": {"updateRevision": "new"}}]}' ;;
        */pods\?*)
            head -n 1 "$work/states" | jq --raw-input '{items: split(" ") | to_entries | map({
                metadata: {name: "p\(.key)", uid: "u\(.key)", labels: {"controller-revision-hash": .value[:3]}},
                status: {conditions: [{type: "Ready", status: (if .value[3:] == "" then "True" else "False" end)}]}})}'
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
