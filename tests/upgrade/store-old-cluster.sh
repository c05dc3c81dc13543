#!/usr/bin/env bash
# Usage: tests/upgrade/store-old-cluster.sh BINARY NAME NODES
#
# Runs a small sale on one or three nodes of a binary that is too old for store-release.sh. Keeps their data
# directories and their responses in tests/data/NAME, for `migration.rs`, and a single node's backup. Of three nodes, the
# last one is killed before the second half of the sale, so its log lags. The others are killed at the end.
set -euo pipefail

binary=$(realpath "${1:?name the binary of a release}")
out=$(realpath "$(dirname "$0")/../data")/${2:?name the folder}
nodes=${3:?give the number of nodes}
mkdir "$out"
cd "$out"

export QIANG_SERVER=127.0.0.1:47411 QIANG_STORAGE__WAL_WARM_BYTES=0 QIANG_STORAGE__SNAPSHOT_ENTRIES=20
TEN_YEARS_MS=315360000000
trap 'jobs -p | xargs -r kill' EXIT

qiang() { "$binary" --yes "$@" >/dev/null; }
grab() { qiang grab --order "$1" --pin "buyer-$1" --ip 203.0.113.9 "${@:2}"; }
get() { curl --fail --silent --noproxy '*' "http://$QIANG_SERVER$1"; }
has_voters() { get /v1/cluster | jq -e ".shards[0].voters | length == $1"; }

wait_until() {
    for _ in {1..300}; do
        if "$@" >/dev/null; then return; fi
        sleep 0.1
    done
    echo "timed out waiting for: $*" >&2
    exit 1
}

# Usage: serve NUMBER DC FLAGS...
serve() {
    "$binary" serve --node-id "$1" --dc "$2" --data-dir "node-$1" --listen "127.0.0.1:4741$1" \
        --peer-listen "127.0.0.1:4751$1" "${@:3}" &
    pids+=($!)
}

# Usage: sell PREFIX. It leaves no held order, because that would expire before a test reads it.
sell() {
    qiang promo create "$1-seat" --quantity 40 --price 49 --original-price 59
    qiang promo create "$1-tea" --quantity 30 --title 龙井 --sku tea --price 9.90 --original-price 12 --per-ip 25
    grab "$1-cart" "$1-seat:2" "$1-tea:1"
    for order in paid refunded reduced cancelled; do grab "$1-$order" "$1-tea:2"; done
    for order in cart paid refunded reduced; do qiang order confirm "$1-$order"; done
    qiang order cancel "$1-cancelled"
    qiang order cancel "$1-refunded" --refund
    qiang order update "$1-reduced" --keep "$1-tea:1" --refund
    qiang promo stop "$1-seat"
}

pids=()
serve 1 a --bootstrap
wait_until get /readyz
if ((nodes == 3)); then
    serve 2 b --join 127.0.0.1:47511
    serve 3 witness --join 127.0.0.1:47511
    wait_until qiang raft add-node 2 --dc b --address 127.0.0.1:47512
    wait_until qiang raft add-node 3 --dc witness --address 127.0.0.1:47513
    wait_until has_voters 3
fi
qiang config set order_retention_ms=$TEN_YEARS_MS flow_retention_ms=$TEN_YEARS_MS

sell a
if ((nodes == 3)); then
    kill -KILL "${pids[2]}"
    unset 'pids[2]'
fi
sell b

for path in /v1/config /v1/promotions/{a,b}-{seat,tea} /v1/orders/{a,b}-{cart,paid,refunded,reduced,cancelled}; do
    get "$path" | jq -c --arg path "$path" '{$path, body: .}'
done >responses.ndjson

if ((nodes == 1)); then qiang raft snapshot save backup; fi
wait_until compgen -G 'node-1/snapshots/0/*.snapshot'
kill -KILL "${pids[@]}"
wait
rm -rf node-*/{reserve,lock} node-*/db/{LOCK,OPTIONS-*,LOG*} node-*/snapshots/*/*.part
