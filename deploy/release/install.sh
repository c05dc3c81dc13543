#!/usr/bin/env bash
# `install.sh VERSION COMMIT` installs the tarball and the Debian package in /release, and runs a sale with each.
# `./dev release` runs it in a container with a minimal Debian system.
set -euxo pipefail

version=$1 commit=$2

# Usage: sell QIANG SERVE_COMMAND... Two buyers grab one unit.
sell() {
    local qiang=$1 node
    [[ $("$qiang" --version 2>&1) == "qiang $version"$'\n'"commit $commit"* ]]
    "${@:2}" --trust-local-processes &
    node=$!
    for _ in {1..60}; do if "$qiang" health; then break; else sleep 1; fi; done
    "$qiang" promo create tea --quantity 1
    "$qiang" grab --order first --pin alice --ip 203.0.113.9 tea:1
    [[ $("$qiang" grab --order second --pin bob --ip 203.0.113.9 tea:1 2>&1) == *sold_out* ]]
    "$qiang" order confirm first
    "$qiang" flows verify
    kill "$node"
    wait "$node"
}

tar --extract --file /release/*.tar.gz --strip-components 1 --directory /opt
sell /opt/qiang /opt/qiang serve --bootstrap --data-dir /tmp/node

apt-get update
DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends /release/*.deb
cmp /usr/bin/qiang /opt/qiang
for file in alerts.yml dashboard.json; do cmp "/opt/$file" "/usr/share/qiang/$file"; done
for unit in /opt/*.service; do cmp "$unit" "/usr/lib/systemd/system/${unit##*/}"; done
sell qiang setpriv --reuid qiang --regid qiang --init-groups qiang serve --config /etc/qiang/node.toml --bootstrap
