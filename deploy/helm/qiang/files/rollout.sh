#!/usr/bin/env bash
# Restarts the outdated pods of all data centres, one at a time. It runs in the chart's rollout Job.
#
# Kubernetes itself would update all StatefulSets at once, which stops half of the voters. With one StatefulSet for all
# data centres, a pod could restart in the wrong one after losing its volume. A Kubernetes operator would be a second
# program to secure and upgrade.
#
# A ready pod is evicted only after all pods have been ready for SETTLE_SECONDS. So if a new pod never becomes
# ready, the rollout stops there, and the other nodes keep selling.
#
# Unready outdated pods are deleted only as the first step of a run. Later, a short loss of the quorum would
# otherwise replace all working pods with a version that may not start. deploy/helm/rollout_test.sh tests this.
#
# While a zone is lost, one more stopped node could cost the quorum. The rollout then evicts no pod, and finishes with
# the names of the outdated ones. A zone counts as lost only if it was so before the first replacement, because
# otherwise the new values may be the cause.
# shellcheck disable=SC2154 # api.sh sets the variables.

sets=apis/apps/v1/namespaces/$NAMESPACE/statefulsets

# Prints the data centres that are lost, as JSON. A second line has the step: "wait REASON",
# "delete POD UID [POD UID]...", "evict POD UID", "stop REASON" or "finish".
next_step() {
    { api "$sets?$nodes" && api "$pods?$nodes"; } | jq --raw-output --slurp \
        --argjson has_replaced "$has_replaced" --argjson lost_before "$lost" "$conditions"'
        def target: "\(.metadata.name) \(.metadata.uid)";
        def dc: .metadata.labels["qiang/dc"];
        # Kubernetes marks the pods of a silent machine as unready, but not their containers. Later it deletes these
        # pods, which never finishes. Their successors cannot be scheduled.
        def has_no_machine: ((ready | not) and has_condition("ContainersReady"; "True"))
            or (.metadata.deletionTimestamp // false | . and fromdate < now)
            or has_condition("PodScheduled"; "False");
        .[0].items as $sets
        | (.[1].items | group_by(dc) | map(select(all(has_no_machine))[0] | dc)) as $without_machines
        | (if $has_replaced then $lost_before
           elif ($without_machines | length) < ($sets | length) then $without_machines
           else [] end) as $candidates
        | [$candidates[] | select(IN($without_machines[]))] as $lost
        | [.[1].items[] | select(dc | IN($lost[]) | not)] as $survivors
        | [.[1].items[] | select(.metadata.deletionTimestamp | not)] as $pods
        | [$pods[] | select(.metadata.labels["controller-revision-hash"] | IN($sets[].status.updateRevision) | not)]
            as $outdated
        | [$outdated[] | select(ready | not)] as $broken
        | ([$sets[].spec | select(.template | dc | IN($lost[]) | not).replicas] | add) as $wanted
        | ([$pods[] | select(ready)] | length) as $ready
        # Without a quorum, no pod can be ready.
        | ([$survivors[] | select(.status.containerStatuses[0].started)] | length) as $started
        | ($candidates | tojson),
          if any($sets[]; .status.observedGeneration != .metadata.generation) then "wait for the StatefulSet controller"
          elif any($survivors[]; .metadata.deletionTimestamp) then "wait for a pod to stop"
          elif $broken != [] and ($has_replaced | not) then "delete \($broken | map(target) | join(" "))"
          elif $lost != [] and $started != $wanted then "wait for the surviving pods to start: \($started) of \($wanted)"
          elif $lost != [] then "stop because \($lost | join(", ")) has no machines; upgrade again when it is back."
              + " Outdated pods: \($outdated | map(.metadata.name) | if . == [] then "none" else join(" ") end)"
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
lost='[]'
previous=
while true; do
    if output=$(next_step); then
        { read -r lost && read -r step; } <<<"$output"
    else
        step='wait for the Kubernetes API'
    fi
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
            stop) exit 0 ;;
            evict) evict "${words[@]:1}" ;;
            delete) delete "${words[@]:1}" ;;
        esac
        # A request that failed may still have taken effect.
        has_replaced=true
    fi
    sleep 1
done
