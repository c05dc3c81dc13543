#!/usr/bin/env bash
# Usage: tests/upgrade/store-release.sh BINARY
#
# Runs a small sale on a released binary, and keeps what it wrote in tests/data/releases/VERSION: the data directory, a
# backup, an archive, and its responses. `released_data.rs` opens them with the current code. The script also replaces
# tests/data/released-openapi.json, which `released_api.rs` compares with the next release's document.
set -euo pipefail

binary=$(realpath "${1:?name the binary of a release}")
version=$("$binary" --version 2>/dev/null)
out=$(realpath "$(dirname "$0")/../data")/releases/${version##* }
mkdir -p "$(dirname "$out")"
mkdir "$out"
cd "$out"

export QIANG_SERVER=127.0.0.1:47410
TEN_YEARS_MS=315360000000
trap 'jobs -p | xargs -r kill' EXIT

qiang() { "$binary" --yes "$@" >/dev/null; }
grab() { qiang grab --order "$1" --pin "buyer-$1" --ip 203.0.113.9 "${@:2}"; }
get() { curl --fail --silent --noproxy '*' "http://$QIANG_SERVER$1"; }
post() { curl --fail --silent --noproxy '*' --output /dev/null --data "$2" "http://$QIANG_SERVER$1"; }
stop() { kill "$1" && wait "$1"; }

wait_until() {
    for _ in {1..300}; do
        if "$@" >/dev/null; then return; fi
        sleep 0.1
    done
    echo "timed out waiting for: $*" >&2
    exit 1
}

# Usage: sell PREFIX. It leaves no held order, because that would expire before a test reads it.
sell() {
    qiang promo create "$1-hall" --quantity 50 --per-pin 5
    qiang promo create "$1-seat" --quantity 40 --pool "$1-hall" --price 49 --original-price 59 --currency CNY --per-key card=4
    qiang promo create "$1-tea" --quantity 30 --title 龙井 --sku tea --price 9.90 --currency CNY --per-ip 25
    qiang promo create "$1-rare" --quantity 1 --waiting-list 5
    grab "$1-cart" "$1-seat:2" "$1-tea:1" --key card=c-1
    for order in paid refunded reduced exchanged erased cancelled; do grab "$1-$order" "$1-tea:2"; done
    grab "$1-first" "$1-rare"
    for order in served waiting; do grab "$1-$order" "$1-rare" --wait; done
    for order in cancelled first; do qiang order cancel "$1-$order"; done
    for order in cart paid refunded reduced exchanged erased served; do wait_until qiang order confirm "$1-$order"; done
    qiang order refund "$1-refunded"
    qiang order update "$1-reduced" --keep "$1-tea:1" --refund
    qiang order update "$1-exchanged" --keep "$1-tea:0" --take "$1-seat:1" --key card=c-2 --refund
    qiang erase "buyer-$1-erased"
    grab "$1-replaced" "$1-seat:1" --key card=c-3 --replace
    grab "$1-replaced" "$1-seat:2" "$1-tea:1" --key card=c-3 --replace
    qiang order confirm "$1-replaced"
    grab "$1-emptied" "$1-tea:1" --replace
    grab "$1-emptied" --replace
    # The payment is for one unit too many, and moves the order to another card.
    grab "$1-settled" "$1-seat:1" --key card=c-4 --replace
    post "/v1/orders/$1-settled/settle" \
        '{"items":[{"promotion_id":"'"$1"'-seat","quantity":2,"total_cents":9800,"currency":"CNY"}],"keys":{"card":"c-5"}}'
    printf 'id,quantity,price\n%s-planned,7,19.90\n' "$1" >sheet.csv
    qiang promo import sheet.csv --plan "$1-plan" --currency CNY
    rm sheet.csv
    qiang promo stop "$1-seat"
}

QIANG_HTTP__TRUST_LOCAL_PROCESSES=true QIANG_STORAGE__WAL_WARM_BYTES=0 QIANG_STORAGE__SNAPSHOT_ENTRIES=40 \
    "$binary" serve --bootstrap --data-dir node --listen "$QIANG_SERVER" --peer-listen 127.0.0.1:47510 &
node=$!
wait_until get /readyz
qiang config set order_retention_ms=$TEN_YEARS_MS flow_retention_ms=$TEN_YEARS_MS

# The first sale ends up in the archive's base backup, and the second in its log segments.
sell a
"$binary" archive archive &
archiver=$!
wait_until compgen -G 'archive/*/base/*.backup'
sell b
end=$(get /v1/changes | jq -r .end)
wait_until compgen -G "archive/*/log/*0$((10#$end >> 16))-*.segment"
stop $archiver

for path in /v1/config /v1/audit /v1/promotions/{a,b}-{hall,seat,tea,rare,planned} \
    /v1/orders/{a,b}-{cart,paid,refunded,reduced,exchanged,erased,cancelled,first,served,waiting,replaced,emptied,settled}; do
    get "$path" | jq -c --arg path "$path" '{$path, body: .}'
done >responses.ndjson
get '/v1/changes?after=0&limit=1000' | jq -c '.changes[]' >changes.ndjson
get /openapi.json >../../released-openapi.json

qiang backup backup
wait_until compgen -G 'node/snapshots/0/*.snapshot'
stop $node
rm -rf node/{reserve,lock} node/db/{LOCK,OPTIONS-*} archive/incomplete
