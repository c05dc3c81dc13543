#!/usr/bin/env bash
# Starts MariaDB with the database and the user that the variables name. Arguments go to the server.
set -euo pipefail

options=(--no-defaults --datadir=/var/lib/mysql --skip-name-resolve)
[[ -d /var/lib/mysql/mysql ]] || mariadb-install-db "${options[@]}" --skip-test-db
cat >/tmp/init.sql <<TEXT
CREATE DATABASE IF NOT EXISTS ${MARIADB_DATABASE:?};
GRANT ALL ON $MARIADB_DATABASE.* TO ${MARIADB_USER:?} IDENTIFIED BY '$(<"${MARIADB_PASSWORD_FILE:?}")';
TEXT
exec mariadbd "${options[@]}" --socket=/tmp/mariadb.sock --init-file=/tmp/init.sql "$@"
