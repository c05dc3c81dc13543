#!/usr/bin/env bash
# Waits for the first ready node, and then records that the cluster exists. templates/founding.yaml explains why.
# shellcheck disable=SC2154 # api.sh sets the variables.

has_cluster() {
    local answer
    answer=$(api "$pods?$nodes" | jq "$conditions any(.items[]; ready)") && [[ $answer == true ]]
}

# merge OBJECT JSON
merge() {
    content_type=application/merge-patch+json api "api/v1/namespaces/$NAMESPACE/$1" \
        --output /dev/null --request PATCH --data "$2"
}

record() {
    local claim status=0
    merge "configmaps/${CONFIG_MAP:?}" '{"data": {"EXPECT": "0"}}' || status=1
    for claim in ${CLAIMS:?}; do
        merge "persistentvolumeclaims/$claim" '{"metadata": {"annotations": {"qiang/had-cluster": "true"}}}' || status=1
    done
    return $status
}

until has_cluster && record; do sleep 1; done
echo 'the cluster exists; after the loss of all volumes, its nodes will wait for a restore'
