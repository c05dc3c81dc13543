#!/usr/bin/env bash
# Waits for the first ready node, and then records that the cluster exists. templates/founding.yaml explains why.
# shellcheck disable=SC2154 # api.sh sets the variables.

has_cluster() {
    local answer
    answer=$(api "$pods?$nodes" | jq "$conditions any(.items[]; ready)") && [[ $answer == true ]]
}

record() {
    content_type=application/merge-patch+json api "api/v1/namespaces/$NAMESPACE/configmaps/${CONFIG_MAP:?}" \
        --output /dev/null --request PATCH --data '{"data": {"EXPECT": "0"}}'
}

until has_cluster && record; do sleep 1; done
echo 'the cluster exists; after the loss of all volumes, its nodes will wait for a restore'
