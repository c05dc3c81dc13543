#!/usr/bin/env bash
# Generates the secrets of compose.yaml, once. Each file is readable only by the users that need it.
set -euo pipefail
cd /run/qiang
umask 077
founding=/run/founding/env
touch $founding
chown 740:740 $founding
if [[ -e complete ]]; then
    # Secrets from 0.10.0 or earlier have no events.token. They get none, because those releases reject its role.
    [[ -e sink.token ]] || ln -s feed.token sink.token
    exit 0
fi

# Only a project with new secrets may found a cluster. The nodes' health check empties this file.
# shellcheck disable=SC2016 # The node's shell expands it.
echo 'export QIANG_DISCOVERY__EXPECT=${QIANG_DISCOVERY__EXPECT:-4}' >$founding

random() { od -An -N32 -tx1 /dev/urandom | tr -d ' \n'; }

random >peer.secret
random >database.password
rm -f tokens
for role in admin checkout events feed monitor; do
    qiang token new "$role" --role "$role" --append-to tokens >"$role.token"
done
ln -sf events.token sink.token
chown 740:740 ./*
# The users of the Prometheus and MariaDB images.
chown 65534:65534 monitor.token
chown 740:999 database.password
chmod 640 database.password
sync ./* $founding
touch complete
