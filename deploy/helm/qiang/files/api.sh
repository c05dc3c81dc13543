#!/usr/bin/env bash
# Access to the Kubernetes API. The chart puts this file in front of rollout.sh and founded.sh.
# shellcheck disable=SC2034 # Those scripts use the variables.
set -euo pipefail
trap 'exit 143' TERM

account=/var/run/secrets/kubernetes.io/serviceaccount
host=${KUBERNETES_SERVICE_HOST:?}
[[ $host != *:* ]] || host="[$host]"
pods=api/v1/namespaces/${NAMESPACE:?}/pods
nodes=labelSelector=app.kubernetes.io/name=qiang,app.kubernetes.io/component=node
nodes+=,app.kubernetes.io/instance=${RELEASE:?}

# Functions for jq, whose input is a pod.
# shellcheck disable=SC2016
conditions='def has_condition($type; $status): any(.status.conditions[]?; .type == $type and .status == $status);
    def ready: has_condition("Ready"; "True");'

# [content_type=TYPE] api PATH [CURL ARGUMENTS]
api() {
    printf 'Authorization: Bearer %s\n' "$(<"$account/token")" |
        curl --silent --show-error --fail --max-time 10 --cacert "$account/ca.crt" --header @- \
            --header "Content-Type: ${content_type:-application/json}" "${@:2}" \
            "https://$host:${KUBERNETES_SERVICE_PORT:?}/$1"
}
