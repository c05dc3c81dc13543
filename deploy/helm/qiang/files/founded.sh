#!/usr/bin/env bash
# Waits for the first ready node, and then records that the cluster exists. templates/founding.yaml explains why.
# shellcheck disable=SC2154 # api.sh sets the variables.

# Prints when the newest pod was created, or fails if no pod is ready. A terminating pod may belong to an uninstalled release.
cluster_time() {
    api "$pods?$nodes" | jq --exit-status "$conditions"'.items | map(select(.metadata.deletionTimestamp | not))
        | if any(ready) then map(.metadata.creationTimestamp) | max else null end'
}

# merge CONFIG_MAP JSON
merge() {
    content_type=application/merge-patch+json api "api/v1/namespaces/$NAMESPACE/configmaps/${NAME:?}-$1" \
        --output /dev/null --request PATCH --data "$2"
}

record() {
    merge founded '{"data": {"EXPECT": "0"}}' &&
        merge founding '{"metadata": {"annotations": {"qiang/cluster-time": '"$1"'}}}'
}

until created=$(cluster_time) && record "$created"; do sleep 1; done
echo 'the cluster exists; after the loss of all volumes, its nodes will wait for a restore'
