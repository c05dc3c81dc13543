#!/usr/bin/env bash
# Restores an archive or a backup to the volume of one waiting node. It runs in the chart's restore Job, and passes
# its arguments on to the restore command.
#
# Invariants:
# - It changes the node's directory only if every node responds that it has no cluster. A node that does not respond
#   may have newer orders than the backup, and could sell beside the restored cluster.
# - It deletes no directory that a node has used.
set -euo pipefail
trap 'exit 143' TERM

volume=${VOLUME:?}
backup=${BACKUP:?}

refuse() {
    printf 'nothing was restored: %s.\nDelete this Job before you delete a claim, because its pod blocks that.\n' "$*" >&2
    exit 1
}

check_that_no_node_has_data() {
    local url response deadline=$((SECONDS + ${WAIT_SECONDS:?}))
    for url in ${NODES:?}; do
        until response=$(curl --silent --show-error --max-time 5 "$url/readyz"); do
            ((SECONDS < deadline)) || refuse "$url does not respond, and may still have data." \
                'Start that node with an empty volume, or remove it from the values'
            sleep 2
        done
        [[ $response == *'this node has no cluster yet'* ]] || refuse "$url belongs to a cluster." \
            'To keep that cluster, upgrade without restore.enabled. To replace it, give every node an empty volume'
    done
}

check_that_no_node_has_data
# A drill passes --copy.
[[ " $* " =~ \ --(copy|replace)\  ]] || set -- --replace "$@"
# An interrupted run may have left this directory.
rm -rf "$volume/restored"
qiang restore "$backup" --data-dir "$volume/restored" "$@"
check_that_no_node_has_data
# A copy gets a token of its own, but these nodes accept only the release's tokens.
rm -f "$volume/restored/admin.token"

# The waiting node has locked its directory, and opens the new one at its next start.
[[ ! -e $volume/data ]] || mv --no-target-directory "$volume/data" "$(mktemp -d "$volume/before-restore-XXXXXX")"
mv --no-target-directory "$volume/restored" "$volume/data"
sync "$volume"
printf "\nThe data is in place, and clients use this release's tokens. So skip the instructions above.\n"
printf 'Restart all nodes, then upgrade without restore.enabled:\n  %s\n' "${RESTART_COMMAND:?}"
