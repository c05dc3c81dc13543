#!/usr/bin/env bash
# `query.sh STATEMENT` runs a statement as the sink's user, and prints its rows.
exec mariadb --no-defaults --socket=/tmp/mariadb.sock --user="${MARIADB_USER:?}" \
    --password="$(<"${MARIADB_PASSWORD_FILE:?}")" --skip-column-names --execute "$1" "${MARIADB_DATABASE:?}"
