#!/usr/bin/env bash
# Succeeds once the server answers queries.
exec query.sh 'SELECT 1'
