#!/usr/bin/env bash
# Restarts the outdated pods of all data centres, one at a time. It runs in the chart's rollout Job.
#
# A ready pod is evicted only after all pods have been ready for SETTLE_SECONDS. So if a new pod never becomes
# ready, the rollout stops there, and the other nodes keep selling.
#
# Unready outdated pods are deleted only as the first step of a run. Later, a short loss of the quorum would
# otherwise replace all working pods with a version that may not start. deploy/helm/rollout_test.sh tests this.
set -euo pipefail
trap 'exit 143' TERM

account=/var/run/secrets/kubernetes.io/serviceaccount
host=${KUBERNETES_SERVICE_HOST:?}
[[ $host != *:* ]] || host="[$host]"
pods=api/v1/namespaces/${NAMESPACE:?}/pods
sets=apis/apps/v1/namespaces/$NAMESPACE/statefulsets
nodes=labelSelector=app.kubernetes.io/name=qiang,app.kubernetes.io/component=node
nodes+=,app.kubernetes.io/instance=${RELEASE:?}

# api PATH [CURL ARGUMENTS]
api() {
    printf 'Authorization: Bearer %s\n' "$(<"$account/token")" |
        curl --silent --show-error --fail --max-time 10 --cacert "$account/ca.crt" --header @- \
            --header 'Content-Type: application/json' "${@:2}" "https://$host:${KUBERNETES_SERVICE_PORT:?}/$1"
}

# Prints "wait REASON", "delete POD UID [POD UID]...", "evict POD UID" or "finish".
next_step() {
    { api "$sets?$nodes" && api "$pods?$nodes"; } | jq --raw-output --slurp --argjson has_replaced "$has_replaced" '
        def ready: any(.status.conditions[]?; .type == "Ready" and .status == "True");
        def target: "\(.metadata.name) \(.metadata.uid)";
        .[0].items as $sets
        | [.[1].items[] | select(.metadata.deletionTimestamp | not)] as $pods
        | [$pods[] | select(.metadata.labels["controller-revision-hash"] | IN($sets[].status.updateRevision) | not)]
            as $outdated
        | [$outdated[] | select(ready | not)] as $broken
        | ([$sets[].spec.replicas] | add) as $wanted
        | ([$pods[] | select(ready)] | length) as $ready
        | if any($sets[]; .status.observedGeneration != .metadata.generation) then "wait for the StatefulSet controller"
          elif ($pods | length) != (.[1].items | length) then "wait for a pod to stop"
          elif $broken != [] and ($has_replaced | not) then "delete \($broken | map(target) | join(" "))"
          elif $ready != $wanted then "wait for all pods to be ready: \($ready) of \($wanted)"
          elif $outdated != [] then "evict \($outdated[-1] | target)"
          else "finish" end'
}

# options UID: restricts a deletion to this pod, and excludes its successor of the same name.
options() {
    printf '{"preconditions": {"uid": "%s"}}' "$1"
}

# An eviction respects the PodDisruptionBudget, so it cannot coincide with the drain of a machine.
evict() {
    api "$pods/$1/eviction" --output /dev/null --data "{\"apiVersion\": \"policy/v1\",
        \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}, \"deleteOptions\": $(options "$2")}" || true
}

# Outdated pods that stay unready may need this very change, for example a rollback. They are deleted together,
# because one new pod alone may have no quorum. The budget would refuse to evict them.
delete() {
    while (($#)); do
        api "$pods/$1" --output /dev/null --retry 3 --request DELETE --data "$(options "$2")" || true
        shift 2
    done
}

has_replaced=false
previous=
while true; do
    step=$(next_step) || step='wait for the Kubernetes API'
    if [[ $step != "$previous" ]]; then
        printf 'next step: %s\n' "$step"
        previous=$step
        since=$SECONDS
    fi
    read -r -a words <<<"$step"
    if [[ $step == finish ]]; then
        exit 0
    elif [[ $step != wait* ]] && ((SECONDS - since >= ${SETTLE_SECONDS:?})); then
        case ${words[0]} in
            evict) evict "${words[@]:1}" ;;
            delete) delete "${words[@]:1}" ;;
        esac
        # A request that failed may still have taken effect.
        has_replaced=true
    fi
    sleep 1
done
