#!/usr/bin/env bash
# Usage: timed.sh all|with-deadlines|without-deadlines EXECUTABLE [ARGUMENTS]
#
# Runs a test executable, if it is of the selected kind, so that it prints the time of each test. The order is mixed,
# but always the same, because neighbouring tests would all wait for a cluster or for the browser.
case ${2##*/} in
    qiang_engine-* | engine-* | qiang_simulation-*) kind=without-deadlines ;;
    *) kind=with-deadlines ;;
esac
[[ $1 == all || $1 == "$kind" ]] || exit 0
shift
# The test harness allows these options only with this variable. Setting it for cargo would recompile every crate.
RUSTC_BOOTSTRAP=1 exec "$@" -Z unstable-options --report-time --shuffle-seed 1
