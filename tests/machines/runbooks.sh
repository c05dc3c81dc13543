# shellcheck shell=bash
# shellcheck disable=SC2029,SC2329 # Remote commands are expanded here, and `eventually` calls functions.
# Each function runs pages of the manual on the operator's machine, and checks their result. They continue with the
# cluster that `production` or `three_zones` makes, and work in both layouts. stand-ins.sh and systemd.sh provide the machines.

: "${repository:?}"
machines='' archiver='' sql_sink='' webhook_sink='' # admin.env sets them.
# What differs between the layouts. `second` is a node that neither leads at first nor runs the archiver.
second=10.0.0.2 second_id=2 other_ids='2, 3, 4' voters='2 in a, 2 in b'
orders=()

die() { echo "FAILED: $*" >&2 && exit 1; }

# Usage: blocks LANGUAGE PAGE[#HEADING] [NUMBER]. Prints the code blocks of a page or a section, or one of them.
blocks() {
    local file heading
    IFS='#' read -r file heading <<<"$2"
    awk -v fence="\`\`\`$1" -v heading="$heading" -v number="${3:-}" '
        /^ *```/ { inside = !inside; wanted = $1 == fence && (!heading || section == heading) && (++n == number || !number); next }
        !inside && sub(/^#+ /, "") { section = $0 }
        wanted { print; found = 1 }
        END { exit !found }' "$repository/docs/$file.md" || die "$2 has no such block"
}

# Usage: page PAGE[#HEADING] [SED_SCRIPT] [NUMBER]. The script stands in for what a person types, such as a confirmation.
page() {
    local text
    text=$(blocks sh "operations/$1" "${3:-}") || exit
    echo "== $1, after $SECONDS s" >&2
    eval "$(sed "${2:-}" <<<"$text")"
}

# Repeats a command until it succeeds, as a person would, and prints its last output.
eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" >output 2>errors; do
        ((SECONDS < deadline)) || die "$*: $(cat output errors)"
        sleep 1
    done
    cat output
}

fails() { if "$@"; then die "this has succeeded: $*"; fi; }

# Usage: prints PATTERN COMMAND...
prints() {
    local text
    text=$("${@:2}" 2>&1) || true
    grep -qE -e "$1" <<<"$text" || { echo "expected '$1' of ${*:2}: $text" >&2 && return 1; }
}

# A check that succeeds may still ask to be repeated, until the nodes have compared their clocks.
is_healthy() { if ! qiang check >checked || grep -q 'Check again' checked; then cat checked && return 1; fi; }

# Sells a unit with the shop's token, and checks that every earlier order is still paid.
sell() {
    local order=o-${#orders[@]}
    eventually qiang grab --token @cluster/shop.token --order "$order" --pin alice --ip 203.0.113.9 phone:1
    eventually qiang order confirm "$order"
    orders+=("$order")
    eventually prints "\"confirmed\":${#orders[@]}," qiang promo get phone -o json
}

# Waits until the archive has everything up to now.
await_archive() {
    local started=$SECONDS
    is_archived() {
        curl -s "http://$archiver:7420/metrics" |
            awk -v most=$((SECONDS - started - 1)) '/^qiang_archive_lag_seconds/ { ok = $2 < most } END { exit !ok }'
    }
    eventually is_archived
}

# Usage: production [SED_SCRIPT]
production() {
    page production "s/^qiang check/eventually is_healthy/; ${1:-}"
    printf 'CHECK\n%s\nCHECK\n' "$(<checked)"
    cannot_found
    qiang promo create phone --quantity 4321 --sku phone --yes
    sell
}

three_zones() {
    local init
    second=10.2.0.1 second_id=3 other_ids='2, 3' voters='1 in a, 1 in b, 1 in witness'
    init=$(sed -n 's/^    qiang init/qiang init/p' "${repository%/old}/docs/operations/production.md")
    production "s/^qiang init .*/$init/"
}

has_witness() { grep -q '^dc = "witness"' cluster/*/node.toml; }

# Usage: hosts_in DC
hosts_in() { grep -l "^dc = \"$1\"" cluster/*/node.toml | cut -d/ -f2; }

# Usage: all_but MACHINE
all_but() { xargs -n 1 <<<"$machines" | grep -vxF "$1" | xargs; }

# The cluster has exactly the nodes of the directory, and can lose a site as before.
is_whole() {
    local count
    count=$(wc -w <<<"$machines")
    prints "ok +nodes +$count of $count ready" qiang check && prints "ok +redundancy +voters: $voters$" qiang check
}

# Usage: is_refused PATTERN PAGE [NUMBER]. The page is not for this layout, so it fails even if its prompt is confirmed.
is_refused() {
    fails page "$2" 's/$/ --yes/' "${3:-}" 2>refusal
    prints "$1" cat refusal
}

cannot_found() {
    local m
    fails grep -r ^expect cluster
    for m in $machines; do ssh "root@$m" '! grep -r ^expect /etc/qiang'; done
}

# Usage: units VERB MACHINE...
units() {
    local m
    for m in "${@:2}"; do ssh "root@$m" systemctl "$1" qiang; done
}

# Usage: destroy MACHINE... They lose their power, and never return.
destroy() {
    local m
    for m in "$@"; do
        ssh -o ServerAliveInterval=1 "root@$m" systemctl poweroff --force --force || true
        eventually is_dead "$m"
    done
}

is_dead() { ! ssh -o ConnectTimeout=2 "root@$1" true; }

# Prometheus scrapes the nodes, the archiver and the sinks, and has no other target.
scrapes_all() {
    local count
    count=$(wc -w <<<"$machines $archiver $sql_sink $webhook_sink")
    eventually prints "\"$count\"]" curl -s 'localhost:9090/api/v1/query?query=sum(up)'
    eventually prints "\"$count\"]" curl -s 'localhost:9090/api/v1/query?query=count(up)'
}

# Usage: file_id MACHINE FILE. A file that was copied to another volume has another id.
file_id() { ssh "root@$1" "stat -c %d:%i /var/lib/qiang/$2"; }

# Usage: sets_aside MACHINE COMMAND... The command keeps that machine's old data, without copying it.
sets_aside() {
    local machine=$1 id
    id=$(file_id "$machine" identity.json)
    "${@:2}"
    prints "^$id$" file_id "$machine" 'lost+found/old-*/identity.json'
}

# Usage: is_ready MACHINE. A node that has just rejoined may get the leadership back, and is not ready during that transfer.
# It first collects the votes, and then applies the log.
is_ready() {
    local health=(qiang health --server "https://$1:7400") transfer='no quorum|its new leader has not applied'
    "${health[@]}" 2>unready || { prints "$transfer" cat unready && eventually "${health[@]}"; }
}

# Usage: empty_node MACHINE
empty_node() {
    sets_aside "$1" page 'membership#Empty a node' "s/10.0.0.1/$1/"
    is_ready "$1"
}

# Usage: replace_machine MACHINE [new_machine | new_machine_with_volume | new_volume]. Only stand-ins.sh has those.
replace_machine() {
    destroy "$1"
    "${2:-new_machine}" "$1"
    page 'membership#Replace a machine' "s/10.0.0.1/$1/"
    is_ready "$1"
}

# Usage: rotate NAME FILE. Gives a reader a new token, and revokes its old one.
rotate() {
    local role=events
    if [[ $1 == archiver ]]; then role=feed; fi
    qiang token new "$1-2" --role "$role" --append-to cluster/tokens >"cluster/$archiver/$2"
    page 'tokens#Install the token file'
    sed -i "/^$1 /d" cluster/tokens
    page 'tokens#Install the token file'
}

tokens() {
    echo typo >>cluster/tokens
    prints '10.0.0.1/tokens, line' page 'tokens#Install the token file'
    fails page 'restart#Restart a cluster without downtime'
    ssh root@10.0.0.1 '! grep typo /etc/qiang/tokens'
    sed -i /^typo/d cluster/tokens

    # An edit on a machine is not overwritten unasked, and does not keep a change from the other machines.
    fails ssh root@10.0.0.1 'echo typo >>/etc/qiang/tokens; systemctl reload qiang'
    eventually prints 'FAILED +reloads +node 1 could not reload the tokens' qiang check
    page 'tokens#Issue a token' >li.token
    prints 'not installed on: 10.0.0.1$' page 'tokens#Install the token file'
    eventually prints "FAILED +tokens +the nodes .1. and .$other_ids." qiang check
    cluster/install.sh --overwrite 10.0.0.1
    rotate archiver archive.token
    qiang token show --token @li.token --server "https://$archiver:7400"
    await_archive
    eventually is_healthy
}

certificates() {
    is_served() {
        openssl s_client -connect "$1:7400" -CAfile cluster/authority.pem -x509_strict -verify_return_error </dev/null |
            openssl x509 | cmp - "cluster/$1/node.pem"
    }
    cp cluster/10.0.0.1/node.pem before.pem
    page 'tokens#Renew a TLS certificate'
    fails cmp -s before.pem cluster/10.0.0.1/node.pem
    is_served 10.0.0.1
    # Another node's certificate has the shared name too.
    mkdir own
    cp cluster/10.0.0.1/node.{pem,key} own
    cp "cluster/$second"/node.{pem,key} cluster/10.0.0.1
    fails cluster/install.sh 10.0.0.1
    cp own/* cluster/10.0.0.1
    is_served 10.0.0.1
    cluster/install.sh 10.0.0.1
    eventually is_healthy
}

# A visitor's request. It has a token, which nginx must not pass on.
visit() { curl -si -H 'Host: shop.example' -H "Authorization: Bearer $(<cluster/shop.token)" "http://127.0.0.1/v1/availability$1"; }

visit_twice() { visit "$1" >/dev/null && visit "$1"; }

cdn() {
    local n
    blocks toml guides/cdn | sed 1d >public.toml
    sed -i '/^\[http]/r public.toml' cluster/*/node.toml
    cluster/install.sh --restart 10.0.0.1
    eventually prints "FAILED +settings +.*availability_public: .1. true, .$other_ids. false" qiang check
    page 'restart#Restart a cluster without downtime'
    apt install --yes nginx
    blocks nginx guides/cdn >/etc/nginx/conf.d/qiang.conf
    cp cluster/authority.pem .
    page ../guides/cdn
    eventually prints '"remaining":100,' visit '/list?sku_id=phone'
    eventually prints 'X-Cache: HIT' visit_twice "/list?$(printf 'sku_id=%0128d&' {1..99})sku_id=phone"
    eventually prints 'X-Cache: HIT' visit_twice '?promotion_id=unknown'

    direct() { curl -si --cacert authority.pem "https://$second:7400/v1/availability$1" "${@:2}"; }
    guess() { { direct '?promotion_id=secret' && direct '/list?promotion_id=secret'; } | sed -E '/^(date|.*request-id):/d; s/[-0-9]+T[0-9:.]+Z//'; }
    # The node refuses these requests whenever it has lost contact with the leader.
    fresh_guess() { guess >guessed && cat guessed && ! grep -q 'HTTP/1.1 503' guessed; }
    eventually fresh_guess >unknown
    grep -q promotion_not_found unknown
    qiang promo create secret --quantity 5 --starts-at +9d --yes
    eventually prints scheduled direct '/list?promotion_id=secret' -H "Authorization: Bearer $(<cluster/shop.token)"
    eventually fresh_guess | diff unknown -

    route() { ssh "root@$second" "for m in $(all_but "$second"); do ip route $1 blackhole \$m; done"; }
    route add
    eventually prints '"stale":true' direct '/list?sku_id=phone' -H "Authorization: Bearer $(<cluster/shop.token)"
    prints '^HTTP/1.1 503' direct '/list?sku_id=phone'
    sell
    for n in {1..6}; do prints '"buyable":true' visit "/list?sku_id=phone&sku_id=$n"; done
    prints "not safe to restart a node: node $second_id" qiang raft wait --timeout 3
    route del
    qiang raft wait
}

# Usage: recovery [COMMAND]. Site a is lost, and returns. The command brings back a second node of that site.
recovery() {
    # shellcheck disable=SC2046 # A host is one word.
    units stop $(hosts_in a)
    if has_witness; then
        sell
        is_refused recovery_refused 'disaster-recovery#Loss of a data centre'
    else
        eventually prints 'X-Cache: STALE' visit '/list?sku_id=phone'
        eventually page 'disaster-recovery#Loss of a data centre' 's/$/ --yes/'
        sell
        page 'damaged-disk#Verify the counters'
        # The page's last step applies only to a cluster that has been restored before.
        if prints 'can still win' qiang status 2>/dev/null; then page 'disaster-recovery#Forced recovery' 's/$/ --yes/'; fi
    fi
    empty_node 10.0.0.1
    if has_witness; then page 'damaged-disk#Verify the counters'; else "${1:-empty_node}" 10.0.0.2; fi
    eventually is_whole
}

# The command runs in the shell of admin.env.
recover_orders() {
    local status=0
    qiang promo create watch --quantity 5 --yes
    printf '%s\n' order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency lost/1,ann,203.0.113.1,web,watch,2,, >paid.csv
    qiang order recover paid.csv || status=$?
    ((status == 1))
    qiang order recover paid.csv --repair --yes
    eventually prints '"confirmed":2,' qiang promo get watch -o json
}

# Every machine is as new, and is installed from the directory again. The nodes must wait for a restore.
reinstallation() {
    local m
    for m in $machines; do
        ssh "root@$m" 'systemctl disable --now qiang qiang-archive qiang-sink qiang-sink2; find /etc/qiang /var/lib/qiang -mindepth 1 -delete'
    done
    page 'production#Start the nodes'
    cannot_found
    for m in $machines; do
        eventually prints 'no peer has a cluster, and this node founds none' qiang status --server "https://$m:7400"
    done
}

# The restored cluster must be the usual one, and its first node must survive a restart.
start_restored() {
    page 'restore#Start the nodes'
    eventually prints 'sales have not begun' qiang status
    take_over
}

take_over() {
    page 'restore#Take over, and let buyers in' 's/$/ --yes/'
    fails prints 'sales have not begun|can still win' qiang status --server "https://$archiver:7400" 2>/dev/null
    eventually is_whole
    cluster/install.sh --restart "$archiver"
    sell
}

# A copy ignores the machine's settings, and a flag overrides them.
check_identities() {
    local restore='qiang restore /var/lib/qiang-archive --data-dir'
    prints 'is node 1 of' ssh "root@$archiver" "$restore copy --copy"
    prints 'is node 7 of' ssh "root@$archiver" "$restore seven --replace --node-id 7"
}

# Usage: undo HEADING SED_SCRIPT MISTAKE. The section has the target. The saved changes must match the pattern MISTAKE.
undo() {
    local restored cursor
    page 'undo#Undo a mistake'
    page "undo#$1" "$2" &>undone || die "$(<undone)"
    prints 'once its files have replaced those in /var/lib/qiang: systemctl start qiang' cat undone
    restored=$(file_id "$archiver" lost+found/new/identity.json)

    cursor=$(grep 'with the state of' undone | grep -o '[0-9]\{20\}')
    page 'undo#Replace the cluster' "s/[0-9]\{20\}/$cursor/" 1
    prints "$3" cat later.ndjson

    sets_aside "$archiver" page 'restore#Stop the old cluster'
    page 'undo#Replace the cluster' '' 2
    prints "^$restored$" file_id "$archiver" identity.json
    start_restored
}

undo_call_off() {
    qiang promo call-off phone --refund --yes
    await_archive
    check_identities
    undo 'Undo a call-off' '' call_off
}

# Usage: retire MACHINE STATE. The page removes this node, and no other. 10.1.0.3 has been added.
retire() {
    local section='membership#Replace a node at a new address' own="s/10.1.0.1/$1/g"
    prints "Remove node [0-9] \($1:7400 in data centre b, $2\)" page "$section" "$own" 1 </dev/null
    page "$section" "$own; s/$/ --yes/" 1
    prints "has no node on $1" page "$section" "$own; s/$/ --yes/" 1
    [[ $2 == unreachable ]] || page "$section" "$own" 2
    page "$section" "$own" 3
    fails grep -rwF --exclude-dir=replaced "$1" cluster
}

# The cluster is whole, and the archiver and the sinks have a new order.
all_works() {
    sell
    await_archive
    eventually has_order "${orders[-1]}"
    [[ ! $webhook_sink ]] || eventually has_received "${orders[-1]}"
    scrapes_all
    eventually is_whole
    eventually is_healthy
}

# The machine of the archiver and the sink dies. Its successor has a new address, and must have the CDN guide's settings too.
dead_machine() {
    local dead=$archiver
    destroy "$dead"
    sell
    page 'membership#Add a node'
    prints 'not safe to restart a node: node' qiang raft wait --nodes "$(wc -w <<<"$machines")" --timeout 3
    prints "not installed on: $dead$" cluster/install.sh
    retire "$dead" unreachable
    [[ $archiver == 10.1.0.3 ]]
    all_works
}

# ---- Incidents: each starts on a new cluster ------------------------------------------------------------------

# The leader's machine dies. Then a node hangs, as on a sick disk, and its machine gets an empty volume.
same_address() {
    replace_machine 10.0.0.1 new_machine_with_volume
    sell
    ssh "root@$second" 'kill -STOP $(</run/qiang.pid)'
    sell
    replace_machine "$second" new_volume
    eventually is_whole
    eventually is_healthy
    # Now no commit is possible without the replaced nodes.
    units stop 10.1.0.1
    sell
}

# Runs the manual's copy of the archive, with the folder `remote` as the other site.
copy_archive() {
    mkdir -p remote
    ssh "root@$archiver" "export RCLONE_CONFIG=/dev/null RCLONE_CONFIG_REMOTE_TYPE=alias RCLONE_CONFIG_REMOTE_REMOTE=$PWD/remote
        $(blocks sh 'operations/backup#Copy an archive to another site')"
}

# Starts a webhook sink, and a service that appends each id and body to the file `received`.
webhook() {
    local secret
    secret=whsec_$(openssl rand -base64 32)
    python3 - >received <<'EOF' &
from http.server import BaseHTTPRequestHandler, HTTPServer

class Service(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        print(self.headers["webhook-id"], body.decode().strip(), flush=True)
        self.send_response(204)
        self.end_headers()

HTTPServer(("", 8080), Service).serve_forever()
EOF
    page '../guides/sinks#Run as a systemd service' \
        "s|^editor|sed -i 's,^#.*SECRET=,QIANG_WEBHOOK_SECRET=$secret,; /^SINK_FLAGS=/s,=,=http://$(own_address):8080 ,'|" 2
}

has_received() { grep -q "order.confirmed.*\"$1\"" received; }

# The archiver's machine is replaced at its address. The archive's copy and the webhook's position must survive.
same_address_of_the_archiver() {
    local cursor first copy
    webhook
    sell
    eventually has_received "${orders[-1]}"
    await_archive
    copy_archive
    find remote -type f -exec sha256sum {} + >copied
    destroy "$archiver"
    sell
    cursor=$(tail -n 1 received | grep -oE '[0-9]{20}' | head -n 1)
    first=$(grep -c '"o-0"' received)
    page "membership#Keep a webhook's position" "s|^editor|sed -i '/^SINK_FLAGS=/s/\$/ --from $cursor/'|" 2
    replace_machine "$archiver"
    eventually has_received "${orders[-1]}"
    (($(grep -c '"o-0"' received) == first)) || die "the sink has sent every change again"
    await_archive
    copy_archive
    sha256sum --check --quiet copied
    for copy in remote/qiang-archive/*; do qiang archive verify "$copy"; done
    prints 'Promotions: 1' qiang restore "$copy" --data-dir from-copy --copy
    scrapes_all
    eventually is_healthy
}

# The pages run as printed. In three zones, the old machine also has the archiver and the sink.
living_machine() {
    local former
    sink
    page 'membership#Add a node'
    scrapes_all
    retire 10.1.0.1 ready
    all_works
    former=$archiver
    page 'membership#Move the archiver and the sink'
    ssh "root@$former" '! systemctl is-active qiang-archive && ! systemctl is-active qiang-sink && ! ls /etc/qiang/{archive,sink}.*'
    [[ $archiver == 10.0.0.1 ]]
    all_works
}

# Usage: two_sinks FIRST SECOND, which are `sink` and `webhook`. Both keep working, and the webhook repeats nothing, through
# new tokens, a restart and a move.
two_sinks() {
    local former=$archiver name
    "$1"
    "$2"
    all_works
    eventually qiang check --sink "$database" --sink "webhook $(own_address) (webhook.state)"

    for name in "$sql_sink" "$webhook_sink"; do rotate "$name" "$name.token"; done
    page 'restart#Restart a cluster without downtime'
    all_works

    page "membership#Keep a webhook's position" '' 1
    page 'membership#Move the archiver and the sink'
    ssh "root@$former" '! systemctl is-active qiang-sink && ! systemctl is-active qiang-sink2 && ! ls /etc/qiang/sink*'
    all_works
    (($(grep -c 'order.confirmed.*"o-0"' received) == 1)) || die "the webhook has lost its position"

    # Prometheus tells the two apart.
    ssh "root@$archiver" systemctl stop qiang-sink2
    eventually prints "\"$archiver:7411\"" curl -s localhost:9090/api/v1/query --data-urlencode 'query=up{job=~"sink.*"} == 0'
}

dead_archiver() {
    sink
    sed -i '/^\[http]/a availability_public = true' cluster/*/node.toml
    page 'restart#Restart a cluster without downtime'
    dead_machine
}

# Usage: lose_site DC. Sales continue in the other site, after a recovery unless there is a witness.
lose_site() {
    # shellcheck disable=SC2046 # A host is one word.
    destroy $(hosts_in "$1")
    has_witness || eventually page 'disaster-recovery#Loss of a data centre' "s/--dc b/--dc $(tr ab ba <<<"$1") --yes/"
    sell
}

# Usage: dead_site at_same_addresses | at_new_addresses
dead_site() {
    sink
    lose_site b
    prints "not installed on: $(hosts_in b | xargs)$" page 'membership#Move the archiver and the sink'
    # shellcheck disable=SC1091
    . cluster/admin.env
    await_archive
    eventually has_order "${orders[-1]}"
    "$1"
    all_works
    # The new site must have every order, and admin.env must lead to it.
    lose_site a
}

at_same_addresses() {
    local dead
    for dead in $(hosts_in b); do new_machine "$dead"; done
    page 'membership#Replace a data centre'
}

at_new_addresses() {
    local section='membership#Replace a node at a new address'
    page 'membership#Add a node'
    if has_witness; then
        retire 10.1.0.1 unreachable
    else
        prints 'not installed on: 10.1.0.2$' page "$section" '' 3
        page 'membership#Add a node' s/10.1.0.3/10.1.0.4/
        page "$section" 's/10.1.0.1/10.1.0.2/g' 3
    fi
}

# Only in three zones: the leader's zone and the witness are lost, so the recovery needs force.
two_dead_zones() {
    # A forced recovery discards what the survivor lacks.
    qiang raft wait
    destroy 10.0.0.1 10.2.0.1
    eventually prints majority page 'disaster-recovery#Loss of a data centre' 's/$/ --yes/'
    eventually page 'disaster-recovery#Loss of a data centre' 's/$/ --force --yes/'
    page 'disaster-recovery#Forced recovery' 's/$/ --yes/'
    new_machine 10.0.0.1
    new_machine 10.2.0.1
    page 'membership#Replace a data centre'
    eventually is_whole
    lose_site b
}

# Usage: cart ORDER [ITEM]
cart() { qiang grab --token @cluster/shop.token --replace --order "$1" --pin "$1" --ip 203.0.113.9 "${@:2}"; }

hold_expiry() {
    qiang promo create brief --quantity 2 --payment-timeout-ms 1000 --yes
    page 'hold-expiry#When payments are down' '' 1
    cart late brief:1
    cart unpaid brief:1
    sleep 3
    prints 'FAILED +switches' qiang check
    prints '"state":"held"' qiang order get unpaid -o json
    qiang order confirm late
    page 'hold-expiry#When payments are down' '' 2
    eventually prints '"reason":"expired"' qiang order get unpaid -o json
    page 'hold-expiry#After an outage'
}

rehearsal() {
    qiang raft transfer-leader 1
    page 'sale-night#Rehearse' 's/-s 30/-s 3/; s/--rate [0-9]*/--rate 200/; s/--quantity 5000/--quantity 50/
        /--promotions/s/.*/& \& eventually has_load; units "kill --signal KILL" 10.0.0.1; units start 10.0.0.1; wait $!/'
    fails has_load
    qiang raft wait
    sell
}

has_load() { prints '"state":"held"' qiang order list --state held -o json; }

salvage() {
    local command status
    cart damaged-order phone:1
    eventually ssh "root@$second" 'grep -q damaged-order /var/lib/qiang/db/*.log'
    sleep 1 # A node does not detect the loss of its newest writes.
    units 'kill --signal KILL' "$second"
    ssh "root@$second" 'sed -i s/damaged-order/DAMAGED-ORDER/ /var/lib/qiang/db/*.log'
    fails units start "$second"
    for command in export rebuild; do
        status=0
        ssh "root@$second" "$(blocks sh 'operations/damaged-disk#Salvage data' | grep "flows $command")" || status=$?
        ((status == 5))
    done
    ssh "root@$second" grep -c "${orders[-1]}" flows.ndjson
    ssh "root@$second" grep -c "${orders[-1]}" states.ndjson
    replace_machine "$second" new_volume
    sell
}

restore_until() {
    local until
    sleep 1
    until=$(TZ=UTC-8 date --iso-8601=seconds)
    sleep 1
    qiang promo create mistake --quantity 1 --yes
    await_archive
    undo 'Choose the point in time' "s/2027[^\"]*/$until/" mistake
    fails qiang promo get mistake
    units stop "$archiver"
    prints 'started from the snapshot' ssh "root@$archiver" "$(blocks sh 'operations/damaged-disk#Replay flows to rebuild the counters')"
}

# The old cluster keeps running during a restore, so it wins until the operator reverses the verdict.
split_brain() {
    page 'backup#Single backup'
    page 'restore#Make a staging copy'
    cart discarded phone:1
    machines=$archiver page 'restore#Stop the old cluster'
    page 'restore#From a single backup'
    units start "$archiver"
    eventually prints 'has lost to it' qiang health --server "https://$archiver:7400"
    eventually page 'split-brain#Take over' 's/$/ --yes/'
    eventually prints 'has lost to it' qiang health --server https://10.0.0.1:7400
    # The first take-over has only reversed the verdict, and the second lets buyers in.
    eventually prints 'sales have not begun' qiang status --server "https://$archiver:7400"
    eventually page 'split-brain#Take over' 's/$/ --yes/'
    sell
    empty_losers "$(all_but "$archiver")"
    grep -q discarded lost.ndjson
    sell
    eventually is_healthy
}

# Usage: empty_losers MACHINES. The page must find exactly these.
empty_losers() {
    local section='split-brain#Export and empty the losing nodes'
    eventually prints "^$1$" page "$section" '' 1
    sets_aside "${1%% *}" page "$section"
}

# A witness excludes a primary, so in three zones this page must change nothing.
no_primary() {
    is_refused witness primary 1
    is_refused witness 'primary#The timeout'
    is_refused primary 'primary#The primary starts without the other data centre'
    units stop 10.1.0.1
    sell
    is_refused recovery_refused 'primary#A lone primary loses a node'
    units start 10.1.0.1
    eventually is_whole
    units stop 10.0.0.1
    sell
    is_refused recovery_refused 'primary#The primary fails'
    units start 10.0.0.1
    eventually is_whole
}

primary() {
    page primary 's/$/ --yes/' 1
    page 'primary#The timeout' 's/$/ --yes/'
    qiang raft primary --dc b --yes
    units stop 10.0.0.{1,2}
    sell
    prints 'stored in one data centre, b' qiang status
    units start 10.0.0.{1,2}
    eventually prints 'ok +redundancy' qiang check
    qiang raft primary --dc a --yes

    units 'kill --signal KILL' 10.{0,1}.0.{1,2}
    units start 10.0.0.{1,2}
    eventually prints continue-alone qiang status
    page 'primary#The primary starts without the other data centre' 's/$/ --yes/'
    sell
    units stop 10.0.0.2
    eventually page 'primary#A lone primary loses a node' 's/$/ --yes/; /take-over/d'
    page 'primary#A lone primary loses a node' 's/$/ --yes/; /recover/d'
    sell
    machines='10.0.0.2 10.1.0.1 10.1.0.2' page 'restore#Stop the old cluster'
    page 'restore#Start the nodes'
}

# Usage: uplink add|del. Data centre a drops its packets to b, and its responses to clients. SSH still works.
uplink() {
    local m
    for m in 10.0.0.{1,2}; do
        ssh "root@$m" "ip route $1 blackhole 10.1.0.0/24 && ip rule $1 sport 7400 blackhole"
    done
}

lost_uplink() {
    page primary 's/$/ --yes/' 1
    qiang promo create last --quantity 3 --yes
    cart early last:1
    uplink add
    sleep 8 # The primary continues alone, which nobody outside can see.
    page 'primary#The primary fails' 's/$/ --yes/'
    page 'disaster-recovery#Forced recovery' 's/$/ --yes/'
    (
        export QIANG_SERVER=https://10.1.0.1:7400,https://10.1.0.2:7400
        eventually cart early last:2
        cart later last:1
        qiang order confirm early
        qiang order confirm later
    )
    uplink del
    eventually prints 'out of the cluster' qiang health --server https://10.0.0.1:7400
    prints sold.out cart surplus last:1
    empty_losers '10.0.0.1 10.0.0.2'
    page primary 's/$/ --yes/' 1
    prints '"confirmed":3,' qiang promo get last -o json
    page 'damaged-disk#Verify the counters'
    sell
    eventually is_healthy
}

# ---- The time-lapse test --------------------------------------------------------------------------------------

time_lapse() {
    sed -i 's/--keep 7d/--keep 1m --base-interval 30s/' cluster/*/archive.env
    sink
    SSL_CERT_FILE=$PWD/cluster/authority.pem "$repository/examples/python" shop "$repository/tests/shops/time_lapse.py"
}

# The test calls this when every disk is lost.
restore_everything() {
    await_archive
    page 'restore#Stop the old cluster'
    page 'restore#From an archive'
    page 'restore#Start the nodes'
    page 'restore#Take over, and let buyers in' 's/$/ --yes/'
    qiang promo create restored --quantity 1 --ends-at +1m --yes
    page 'restore#Reconcile SQL tables' '' 1
    eventually prints '^restored$' mariadb -Ne 'SELECT promotion_id FROM qiang.promotions'
    page 'restore#Reconcile SQL tables' '' 2
}

# ---- These need a real systemd ------------------------------------------------------------------------------

# The previous release has made the cluster and its directory, and the folder `new` has the package under test.
upgrade() {
    local m process old_protocol
    old_protocol=$(qiang status -o json | jq -e .protocol)
    for m in $machines; do blocks toml operations/upgrade >>"cluster/$m/node.toml"; done
    mkdir old
    mv qiang_*.deb old
    cp new/* .
    process=$(ssh root@10.0.0.1 systemctl show --property MainPID qiang)
    page 'upgrade#Rolling upgrade' '' 1
    page 'upgrade#Rolling upgrade' 's/ --restart//' 2
    # The new package's unit must be able to reload the old process.
    prints "^$process$" ssh root@10.0.0.1 'systemctl reload qiang && systemctl show --property MainPID qiang'
    page 'upgrade#Rolling upgrade' '' 2
    page 'production#Start monitoring'
    # Between releases with the same protocol, nothing ends the time for a rollback.
    [[ $(qiang status -o json | jq -e .upgrade.newest_protocol) == "$old_protocol" ]] ||
        prints 'a rollback is possible until' qiang status
    sell

    # Without a package, a rollback replaces only the binary.
    dpkg --extract old/* unpacked
    scp unpacked/usr/bin/qiang root@10.0.0.1:
    ssh root@10.0.0.1 'install qiang /usr/bin && timeout 60 systemctl restart qiang'
    qiang raft wait
    ssh root@10.0.0.1 systemctl reload qiang
    page 'upgrade#Rollback (downgrade)'
    sell

    rm before-upgrade.qiang
    page 'upgrade#Rolling upgrade'
    qiang raft finalize-upgrade --yes
    eventually is_healthy
}

failed_starts() {
    fails ssh root@10.0.0.1 'echo typo >>/etc/qiang/tokens; systemctl restart qiang'
    fails ssh root@10.0.0.1 'sed -i /^typo/d /etc/qiang/tokens; mv /var/lib/qiang/db/CURRENT .; systemctl start qiang'
    ssh root@10.0.0.1 'systemctl stop qiang; mv CURRENT /var/lib/qiang/db'
    local m
    for m in $machines; do ssh "root@$m" systemctl stop qiang; done
    page 'restart#Start or stop one node'
    ssh root@10.0.0.1 qiang health --live
    fails ssh root@10.0.0.1 qiang health
    for m in $machines; do ssh "root@$m" systemctl start qiang; done
    qiang raft wait
}

restore() {
    await_archive
    page 'backup#Verify an archive'
    page 'restore#Stop the old cluster'
    prints 'Then start this node: systemctl start qiang$' page 'restore#From an archive'
    start_restored
}

has_order() { prints "^$1$" mariadb -Ne 'SELECT order_id FROM qiang.orders'; }

own_address() { ip -brief -4 address show scope global | awk -F '[ /]+' '{ print $3 }'; }

# The database is on the operator's machine.
sink() {
    local own
    own=$(own_address)
    apt install --yes mariadb-server
    sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf
    systemctl restart mariadb
    mariadb -e "CREATE DATABASE qiang; GRANT ALL ON qiang.* TO qiang@'%' IDENTIFIED BY 'secret'"
    page '../guides/sinks#Run as a systemd service' "s/db.example/$own/; s|^editor|sed -i 's/^#.*PASSWORD=/QIANG_DATABASE_PASSWORD=secret/'|" 1
    database=mysql://qiang@$own/qiang
    eventually has_order "${orders[-1]}"
}

sql() {
    sink
    rotate "$sql_sink" "$sql_sink.token"
    page 'backup#Single backup'
    qiang grab --order lost --pin bob --ip 203.0.113.9 phone:1
    eventually has_order lost

    page 'restore#Stop the old cluster'
    page 'restore#From a single backup'
    start_restored
    page 'restore#Reconcile SQL tables' '' 1
    eventually prints 'flows were put into lost.ndjson' ssh "root@$archiver" journalctl -u "qiang-$sql_sink"
    page 'restore#Reconcile SQL tables' '' 2
    grep -q '"lost"' lost.ndjson
    eventually has_order "${orders[-1]}"

    page 'restore#Stop the old cluster'
    page 'restore#From SQL tables' "s|mysql://[^ ]*|$database|"
    start_restored
    reconcile
}

reconcile() {
    page 'restore#Reconcile SQL tables' '' 1
    eventually has_order "${orders[-1]}"
    page 'restore#Reconcile SQL tables' '' 2
}

# Usage: all_runbooks production | three_zones
all_runbooks() {
    repository=$repository/old "$1"
    local step
    for step in upgrade failed_starts tokens certificates cdn sql recovery recover_orders restore undo_call_off reconcile \
        dead_machine reinstallation; do "$step"; done
    echo "the runbooks work, and all ${#orders[@]} paid orders have survived"
}
