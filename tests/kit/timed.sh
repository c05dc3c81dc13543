#!/usr/bin/env bash
# Usage: timed.sh all|quick|with-deadlines|without-deadlines EXECUTABLE [ARGUMENTS]
#
# Runs a test executable, if it is of the selected kind, so that it prints the time of each test. The order is mixed,
# but always the same, because neighbouring tests would all wait for a cluster or for the browser.
case ${2##*/} in
    qiang_engine-* | engine-* | qiang_simulation-*) kind=without-deadlines ;;
    *) kind=with-deadlines ;;
esac
if [[ $1 == quick ]]; then
    case ${2##*/} in
        qiang_engine-* | engine-* | qiang_api-* | qiang_sheets-* | qiang_node-* | qiang_consumers-* | qiang_cli-*) ;;
        black_box-*) set -- "$@" sale::grabs sale::carts sale::orders sale::promotions:: fair::waiting_list cluster::changes ;;
        *) exit 0 ;;
    esac
elif [[ $1 != all && $1 != "$kind" ]]; then
    exit 0
fi
shift
# The test harness allows these options only with this variable. Setting it for cargo would recompile every crate.
RUSTC_BOOTSTRAP=1 exec "$@" -Z unstable-options --report-time --shuffle-seed 1
