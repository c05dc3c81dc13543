#!/usr/bin/env bash
# Restarts the outdated pods of all data centres, one at a time. It runs in the chart's rollout Job.
#
# A ready pod is evicted only after all pods have been ready for SETTLE_SECONDS. So if a new pod never becomes
# ready, the rollout stops there, and the other nodes keep selling. The script keeps no state and may be rerun.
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

# Prints "wait REASON", "delete POD UID", "evict POD UID" or "finish".
next_step() {
    { api "$sets?$nodes" && api "$pods?$nodes"; } | jq --raw-output --slurp '
        def ready: any(.status.conditions[]?; .type == "Ready" and .status == "True");
        def step(verb): "\(verb) \(.metadata.name) \(.metadata.uid)";
        .[0].items as $sets
        | [.[1].items[] | select(.metadata.deletionTimestamp | not)] as $pods
        | [$pods[] | select(.metadata.labels["controller-revision-hash"] | IN($sets[].status.updateRevision) | not)]
            as $outdated
        | [$outdated[] | select(ready | not)] as $broken
        | ([$sets[].spec.replicas] | add) as $wanted
        | ([$pods[] | select(ready)] | length) as $ready
        | if any($sets[]; .status.observedGeneration != .metadata.generation) then "wait for the StatefulSet controller"
          elif ($pods | length) != (.[1].items | length) then "wait for a pod to stop"
          elif $broken != [] then $broken[0] | step("delete")
          elif $ready != $wanted then "wait for all pods to be ready: \($ready) of \($wanted)"
          elif $outdated != [] then $outdated[-1] | step("evict")
          else "finish" end'
}

previous=
while true; do
    step=$(next_step) || step='wait for the Kubernetes API'
    if [[ $step != "$previous" ]]; then
        printf 'next step: %s\n' "$step"
        previous=$step
        since=$SECONDS
    fi
    read -r verb pod uid <<<"$step"
    options="{\"preconditions\": {\"uid\": \"$uid\"}}"
    if [[ $verb == finish ]]; then
        exit 0
    elif ((SECONDS - since >= ${SETTLE_SECONDS:?})); then
        case $verb in
            # An eviction respects the PodDisruptionBudget, so it cannot coincide with the drain of a machine.
            evict)
                api "$pods/$pod/eviction" --output /dev/null --data "{\"apiVersion\": \"policy/v1\",
                    \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$pod\"}, \"deleteOptions\": $options}" || true
                ;;
            # An outdated pod that stays unready may need this very change, for example a rollback. If several pods
            # are unready, the budget would refuse its eviction.
            delete) api "$pods/$pod" --output /dev/null --request DELETE --data "$options" || true ;;
        esac
    fi
    sleep 1
done
