# shellcheck shell=bash
# The slow checks, which ./dev includes: `nightly`, `mutants` and `upgrade`.
#
# A run is a sequence of checks. Each result is printed and stored at once, so an interrupted run can be resumed.

: "${CARGO_TARGET_DIR:?}" "${origin:?}"

results=$CARGO_TARGET_DIR/nightly # the results and the logs of the last run
simulated_mutants=$PWD/tests/simulation/mutants
audited_mutants=$PWD/loadtest/mutants

# ---- Results ------------------------------------------------------------------------------------------------

# Starts a run, or continues the last one if the argument is not empty.
open_results() {
    [[ -n $1 ]] || rm -rf "$results"
    mkdir -p "$results"
    touch "$results/summary"
    failed_checks=()
}

has_passed() { grep -q "^passed|$1|" "$results/summary"; }

# Usage: check NAME COMMAND... The command's last line of output describes its result. A failure does not end the run.
check() {
    local name=$1 log=$results/$1.log started=$SECONDS verdict=passed status
    shift
    if has_passed "$name"; then return; fi
    # In a condition, the command would continue after its own errors.
    set +e
    (
        set -e
        "$@"
    ) </dev/null >"$log" 2>&1
    status=$?
    set -e
    if ((status)); then
        verdict=FAILED
        failed_checks+=("$name")
        tail -n 100 "$log" >&2
    fi
    printf '%s|%s|%.8s|%d s|%s\n' "$verdict" "$name" "${BUILD_COMMIT:--}" $((SECONDS - started)) \
        "$(grep -a . "$log" | tail -n1 | cut -c1-200)" | tee -a "$results/summary"
}

close_results() {
    ((!${#failed_checks[@]})) || die "these checks failed; their logs are in $results: ${failed_checks[*]}"
    say "all checks passed"
}

need_number() { [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || die "$1 takes a number, not '${2:-}'"; }

# ---- Patched builds -----------------------------------------------------------------------------------------

# Patched sources have their own folder and build, so that the developer's stay untouched.
patched=$CARGO_TARGET_DIR/patched

# Usage: patch_tree COMMIT [PATCH...]. Makes $patched/tree equal to the commit with these patches. Only files that differ
# are written, so a rebuild is incremental.
patch_tree() {
    if [[ ! -e $patched/debug ]]; then
        # Cargo compares file times, so the tree must be newer than the copied build.
        rm -rf "$patched"
        mkdir -p "$patched/tree" "$CARGO_TARGET_DIR/debug"
        cp -a "$CARGO_TARGET_DIR/debug" "$patched/debug.part"
        rm -rf "$patched/debug.part/incremental"
        mv "$patched/debug.part" "$patched/debug"
    fi
    local wanted=$patched/wanted.index tree
    GIT_INDEX_FILE=$wanted git read-tree "$1"
    (($# == 1)) || cat "${@:2}" | GIT_INDEX_FILE=$wanted git apply --cached ||
        die "the patches do not apply to $1; commit or update them"
    tree=$(GIT_INDEX_FILE=$wanted git write-tree)
    GIT_INDEX_FILE=$patched/tree.index git --work-tree="$patched/tree" read-tree --reset -u "$tree"
}

patched_cargo() { (cd "$patched/tree" && CARGO_TARGET_DIR=$patched run_cargo "$@"); }

# The gate checks only that the patches still apply.
check_patches() {
    cat "$simulated_mutants"/{switch.diff,*.patch} "$audited_mutants"/*.patch | git apply --check ||
        die "the mutants do not apply together; update the patch of the file above"
}

# ---- Mutants ------------------------------------------------------------------------------------------------

MUTANT_SEEDS=300

run_mutants() {
    local seeds=$MUTANT_SEEDS resume='' names=()
    while (($#)); do
        case $1 in
            --seeds) need_number "$@" && seeds=$2 && shift ;;
            --resume) resume=yes ;;
            -*) die "mutants takes --seeds N, --resume and names of mutants, not '$1'" ;;
            *)
                [[ -f $simulated_mutants/$1.patch || -f $audited_mutants/$1.patch ]] ||
                    die "there is no mutant '$1' in $simulated_mutants or $audited_mutants"
                names+=("$1")
                ;;
        esac
        shift
    done
    prepare
    open_results "$resume"
    check_mutants "$seeds" "${names[@]}"
    close_results
}

# Usage: check_mutants SEEDS [NAME...]. All mutants share one build, in which the variable MUTANT selects one.
check_mutants() {
    local seeds=$1 patches=("$simulated_mutants"/*.patch "$audited_mutants"/*.patch) patch name named_test options
    shift
    patch_tree HEAD "$simulated_mutants/switch.diff" "${patches[@]}"
    check mutants-compile patched_cargo build --workspace --bin simulate
    has_passed mutants-compile || return 0
    for patch in "${patches[@]}"; do
        name=$(basename "$patch" .patch)
        if (($#)) && [[ " $* " != *" $name "* ]]; then continue; fi
        named_test=$(sed -n 's/^Test: //p' "$patch")
        if [[ -n $named_test ]]; then
            check "$name" caught_by_test "$name" "$named_test"
        elif [[ $patch == "$audited_mutants"/* ]]; then
            check "$name" caught_by_audit "$name"
        else
            read -ra options <<<"$(sed -n 's/^Options: //p' "$patch")"
            check "$name" caught_by_simulation "$name" "$seeds" "${options[@]}"
        fi
    done
}

# Usage: caught_by_simulation MUTANT SEEDS [OPTION...]. The seed that catches the mutant must pass without it.
caught_by_simulation() {
    patched_cargo build --workspace --bin simulate
    # The first seed catches most mutants, so further threads would only run seeds that are not needed.
    local simulate=("$patched/debug/simulate" --threads 1 "${@:3}") last_seed=$patched/$1.seed
    local output seed violation clean_run
    # The seed that caught the mutant last time still does, unless the simulated code has changed.
    if [[ ! -f $last_seed ]] || output=$(MUTANT=$1 "${simulate[@]}" --from "$(<"$last_seed")" --seeds 1); then
        if output=$(MUTANT=$1 "${simulate[@]}" --seeds "$2" --fail-fast); then die "not caught in $2 seeds"; fi
    fi
    seed=$(sed -n '/^seed [0-9]*:/{s/^seed \([0-9]*\):.*/\1/p;q}' <<<"$output")
    violation=$(sed -n '/^violated: /{s///p;q}' <<<"$output")
    [[ -n $seed ]] || die "the simulation ended without a violation"
    # Many mutants share a seed. Its run without a mutant depends only on the binary and the options.
    clean_run="$(cksum <"${simulate[0]}") $seed ${*:3}"
    if ! grep -qsxF "$clean_run" "$results/clean-runs"; then
        "${simulate[@]}" --from "$seed" --seeds 1 || die "seed $seed also fails without the mutant"
        echo "$clean_run" >>"$results/clean-runs"
    fi
    echo "$seed" >"$last_seed"
    echo "seed $seed: $violation"
}

# Usage: caught_by_test MUTANT TEST. The test must fail with the mutant, and pass without it.
caught_by_test() {
    local run=(patched_cargo test --workspace --lib --test cluster --test engine "$2") output
    export SIMULATION_THOROUGH=1
    "${run[@]}" || die "$2 fails without the mutant"
    output=$(MUTANT=$1 "${run[@]}" 2>&1) || true
    if ! grep -q "^test .*$2.* FAILED$" <<<"$output" || grep -q 'nothing was proved' <<<"$output"; then
        die "not caught by $2"
    fi
    echo "$2: $(grep -A1 -m1 'panicked at' <<<"$output" | tail -n1)"
}

# Runs qiang-load against a node with the mutant. Its audit must find a mismatch.
caught_by_audit() {
    patched_cargo build --workspace --bin qiang --bin qiang-load
    local address=127.0.0.1:27400 workload output status data
    data=$(mktemp -d)
    : >"$data/log"
    MUTANT=$1 "$patched/debug/qiang" serve --bootstrap --data-dir "$data/node" --listen "$address" \
        --peer-listen 127.0.0.1:27500 --trust-local-processes >"$data/log" 2>&1 &
    local server=$! deadline=$((SECONDS + 60))
    # A node listens before it is ready, and qiang-load refuses a node that is not.
    until grep -q 'serving;' "$data/log" && curl -fsS --noproxy '*' -o /dev/null "http://$address/readyz"; do
        ((SECONDS < deadline)) || kill "$server" || true
        kill -0 "$server" || die "the node did not become ready: $(cat "$data/log")"
        sleep 0.1
    done
    for workload in stampede spread; do
        status=0
        output=$("$patched/debug/qiang-load" run "$workload" --target "$address" --count 20000) || status=$?
        if ((status)); then break; fi
    done
    kill "$server"
    wait "$server" || true
    rm -r "$data"
    ((status == 6)) || die "not caught by the audit: qiang-load exited with code $status"
    echo "$workload: $(grep -m 1 '^audit' <<<"$output")"
}

# ---- The upgrade test ---------------------------------------------------------------------------------------

run_upgrade() {
    (($# <= 1)) || die "upgrade takes one binary or commit"
    prepare
    test_upgrade "$@"
}

# Prints the commit of the newest release in tests/data/releases.
newest_release() {
    local version
    version=$(printf '%s\n' tests/data/releases/* | sort --version-sort | tail -n 1)
    version=${version##*/}
    sed -n "s/^|.* ${version//./\\.} (\([0-9a-f]*\)).*/\1/p" docs/internals/formats.md | grep . ||
        die "the table in docs/internals/formats.md lacks the commit of $version"
}

# Usage: build_commit COMMIT BINARY
build_commit() {
    say "building $1, once"
    patch_tree "$1"
    BUILD_COMMIT=$1 patched_cargo build --workspace --bin qiang
    install -D "$patched/debug/qiang" "$2.part"
    mv "$2.part" "$2"
}

# Usage: test_upgrade [BINARY | COMMIT]
test_upgrade() {
    local from old commit output pause_ms
    from=${1:-$(newest_release)}
    if [[ $from == /* ]]; then old=$from; else old=$origin/$from; fi
    build_binary
    if [[ ! -f $old ]]; then
        commit=$(git rev-parse --quiet --verify "$from^{commit}") ||
            die "'$from' is neither a file nor a commit of this clone; name the binary of a release"
        old=$CARGO_TARGET_DIR/commits/$commit/qiang
        [[ -f $old ]] || build_commit "$commit" "$old"
    fi
    [[ -x $old ]] || die "$old is not executable"
    output=$(OLD_QIANG=$old run_cargo test --workspace --test black_box -- \
        --ignored --nocapture --test-threads 1 cluster::upgrade) || die "the upgrade failed: $output"
    printf '%s\n' "$output"
    pause_ms=$(sed -n 's/.*longest pause: \([0-9]*\) ms.*/\1/p' <<<"$output")
    [[ -n $pause_ms ]] || die "no upgrade was run"
    ((pause_ms <= 1000)) || die "the sale paused for $pause_ms ms"
    echo "the longest pause was $pause_ms ms"
}

# ---- The nightly run ----------------------------------------------------------------------------------------

# The simulation's seeds are checked in groups of this size. A resumed run repeats at most one group.
SEEDS_PER_CHECK=25

run_nightly() {
    local from='' seeds=1000 resume='' parts=() part
    while (($#)); do
        case $1 in
            --from) need_number "$@" && from=$2 && shift ;;
            --seeds) need_number "$@" && seeds=$2 && shift ;;
            --resume) resume=yes ;;
            properties | features | simulation | mutants | upgrade | shops | site) parts+=("$1") ;;
            benchmarks | future | containers | systemd | incidents | time-lapse) parts+=("$1") ;;
            *) die "nightly takes no argument '$1'; see ./dev help" ;;
        esac
        shift
    done
    ((${#parts[@]})) ||
        parts=(properties features simulation mutants upgrade shops site benchmarks future containers systemd incidents time-lapse)
    prepare
    open_results "$resume"
    if [[ -n $from || ! -f $results/from ]]; then echo "${from:-$(date +%s)}" >"$results/from"; fi
    from=$(<"$results/from")
    say "to repeat this run: ./dev nightly --from $from --seeds $seeds"
    for part in "${parts[@]}"; do
        case $part in
            properties) check "properties-$from" test_properties "$from" ;;
            features) check "features-$from" test_features "$from" ;;
            simulation)
                check schedules test_schedules
                check_seeds "$from" "$seeds"
                check "hanging-disk-$from" simulate_seeds --from "$from" --seeds 18 --seconds 3600 --hanging-disk
                check "slow-disks-$from" simulate_seeds --from "$from" --seeds 60 --seconds 120 --slow-disks
                check "slow-disks-hour-$from" simulate_seeds --from "$from" --seeds 15 --seconds 3600 --slow-disks
                ;;
            mutants) check_mutants "$MUTANT_SEEDS" ;;
            upgrade) check upgrade test_upgrade ;;
            shops)
                check "shop-$from" test_shop shop --seed "$from" --rounds 5
                check "oscar-$from" test_shop oscar --seed "$from"
                check "minimal-$from" test_minimal_shop "$from"
                check ports test_ports
                ;;
            site)
                check site test_site
                check rustdoc check_rustdoc
                ;;
            benchmarks) check benchmarks test_benchmarks ;;
            future) check future test_future ;;
            containers) check containers test_containers ;;
            systemd)
                check systemd test_systemd production
                check systemd-three-zones test_systemd three_zones
                ;;
            incidents)
                check_incidents production primary lost_uplink
                check_incidents three_zones no_primary two_dead_zones 'tokens; cdn; recovery; recover_orders; reinstallation'
                ;;
            time-lapse) check time-lapse test_time_lapse ;;
        esac
    done
    close_results
}

# Runs the test targets that have property tests or other randomised tests.
test_properties() {
    use_seed "$1"
    run_cargo test --workspace --no-fail-fast --lib --test engine --test store -- --skip seeds_tests:: \
        --skip schedule::tests::
    PROPTEST_CASES=10000 run_cargo test --workspace --test engine -- against_model:: early_refusal:: legacy_orders::
    PROPTEST_CASES=1000 run_cargo test --workspace --test engine -- retention:: multi_shard_orders:: replay:: fair_sales::
    echo "TEST_SEED=$1"
}

# Runs the test in which all features meet and the test of a mass expiry, both larger than in the gate. It also
# runs the test of the generated Python client, and those of a long sale on a small disk.
test_features() {
    use_seed "$1"
    build_binary
    AGREEMENT_STRETCHES=40 AGREEMENT_WRITES=200 TEST_EXPIRING_ORDERS=200000 \
        run_cargo test --workspace --test black_box -- --include-ignored agreement:: expiry_in_bulk:: a_generated_python \
        full_disk::a_long_sale
    echo "TEST_SEED=$1"
}

# Drives an example shop through the scenarios of a real one.
test_shop() {
    build_binary
    examples/python shop tests/shops/run.py "$@"
}

# Runs the PHP and Java programs on both databases. The gate runs each on one.
test_ports() {
    build_binary
    with_report run_cargo test --workspace --test black_box -- --include-ignored keeps_its_books
}

# Runs all scenarios and races of the minimal shop, on SQLite and on PostgreSQL.
test_minimal_shop() {
    use_seed "$1"
    build_binary
    TEST_ALL_SCENARIOS=1 run_cargo test --workspace --test black_box -- shop::minimal::
    echo "TEST_SEED=$1"
}

# Builds the manual's site, and uses its search, diagrams and API reference in a browser.
test_site() {
    local chromium
    chromium=$(command -v chromium-headless-shell || command -v chromium) || die "the test of the site needs Chromium"
    SITE_BASE=/ build_site
    SITE=$CARGO_TARGET_DIR/site CHROMIUM=$chromium npm_script docs/site test
}

check_rustdoc() {
    RUSTDOCFLAGS="-D warnings" run_cargo doc --no-deps --workspace
    echo "every link in the comments resolves"
}

# Runs a short round of several comparisons, one after the other. The totals count a missing peer's test as skipped.
test_benchmarks() {
    build_binary
    with_report run_cargo test --workspace --test black_box -- --ignored --test-threads 1 compare::
}

# Runs the Rust tests five years ahead, to find those that depend on the date. The browser's tests skip themselves, because
# Chromium is too slow under libfaketime. Those of the benchmarks' Lua scripts are left out, because Redis keeps today's
# date. So are three tests whose Python code sleeps, which fails under libfaketime.
test_future() {
    want_libfaketime
    local library=(/usr/lib/*/faketime/libfaketimeMT.so.1) program path
    [[ -e ${library[0]} ]] || die "the test needs libfaketime"
    build_binary
    # With the gate's seed, only the date can explain a failure.
    use_seed 1
    echo "+$((5 * 365 * 24 * 3600))" >"$results/ahead"
    # These programs use jemalloc, which hangs under libfaketime.
    mkdir -p "$results/today"
    for program in redis-benchmark redis-cli redis-server rustc; do
        path=$(command -v "$program") || continue
        printf '#!/bin/sh\nexec env -u LD_PRELOAD %q "$@"\n' "$path" >"$results/today/$program"
        chmod +x "$results/today/$program"
    done
    RUST_TEST_THREADS=$(($(nproc) * 3)) run_cargo test --workspace --tests --no-fail-fast --config "target.'cfg(unix)'.runner = [
        'env', 'PATH=$results/today:$PATH', 'LD_PRELOAD=${library[0]}', 'FAKETIME_TIMESTAMP_FILE=$results/ahead',
        'FAKETIME_DONT_FAKE_MONOTONIC=1', 'FAKETIME_DISABLE_SHM=1']" -- --skip redis_data:: --skip the_script_repairs_lost \
        --skip the_price_hooks_print --skip clients_with_the_documented_options
    echo "no test depends on the date"
}

# Runs the image, the Compose project and the chart's pods with podman.
test_containers() {
    build_binary
    deploy/check containers "$CARGO_TARGET_DIR/debug/qiang"
}

# Usage: test_systemd LAYOUT. Runs the manual's runbooks on machines with a real systemd, starting from the newest release.
test_systemd() {
    local commit old
    build_binary
    commit=$(git rev-parse --verify "$(newest_release)^{commit}")
    old=$CARGO_TARGET_DIR/commits/$commit/qiang
    [[ -f $old ]] || build_commit "$commit" "$old"
    tests/machines/systemd.sh "$CARGO_TARGET_DIR/machines" "$CARGO_TARGET_DIR/debug/qiang" "$old" "$commit" "all_runbooks $1"
}

# Usage: check_incidents LAYOUT RUNBOOK... Runs the manual's pages for incidents. The arguments name those that only this
# layout needs. Each runbook has a new cluster and its own check, so that a failure hides no other runbook.
check_incidents() {
    local runbook name
    for runbook in hold_expiry rehearsal salvage restore_until undo_call_off split_brain same_address same_address_of_the_archiver \
        living_machine 'two_sinks sink webhook' 'two_sinks webhook sink' dead_archiver \
        'dead_site at_same_addresses' 'dead_site at_new_addresses' "${@:2}"; do
        name=${runbook%%;*}
        check "incidents-$1-${name// /-}" test_incident "$1; $runbook"
    done
}

# Usage: test_incident COMMANDS
test_incident() {
    # The machines have only the system's PATH.
    [[ -x /usr/bin/rclone ]] || die "the test of the archive's copy needs /usr/bin/rclone: apt-get install rclone"
    run_cargo build --workspace --bin qiang --bin qiang-load
    on_stand_ins "$1"
    echo "the runbook works"
}

# Runs a shop through several retention periods.
test_time_lapse() {
    build_binary
    # The machines have no network, so the shop's packages are installed first.
    examples/python shop -c ''
    on_stand_ins "production; CARGO_TARGET_DIR=${CARGO_TARGET_DIR@Q} time_lapse"
    echo "the books agree at every stage"
}

# Usage: on_stand_ins COMMANDS
on_stand_ins() {
    local home=$CARGO_TARGET_DIR/incidents
    mkdir -p "$home"
    timeout --foreground --signal KILL 30m env -i unshare --mount-proc --net --pid --kill-child \
        bash -e tests/machines/stand-ins.sh "$1" "$CARGO_TARGET_DIR/debug/qiang" "$PWD" "$home" \
        '10.0.0.1 10.0.0.2 10.1.0.1 10.1.0.2 10.1.0.3 10.1.0.4 10.2.0.1 10.8.0.1 10.8.0.2' || die "the runbook '$1' has failed"
}

# Runs the directed schedules, the cases of sick nodes and the test of determinism with more seeds than the gate.
test_schedules() {
    SIMULATION_THOROUGH=1 run_cargo test --workspace --lib -- schedule::tests:: health:: seeds_tests::
    echo "all seeds passed"
}

# Usage: check_seeds FROM COUNT
check_seeds() {
    local end=$(($1 + $2)) from count
    for ((from = $1; from < end; from += count)); do
        count=$((end - from < SEEDS_PER_CHECK ? end - from : SEEDS_PER_CHECK))
        check "seeds-$from+$count" simulate_seeds --from "$from" --seeds "$count"
        check "founding-$from+$count" simulate_seeds --from "$from" --seeds "$count" --founding
        check "generations-$from+$count" simulate_seeds --from "$from" --seeds "$count" --generations
        check "health-$from+$count" simulate_seeds --from "$from" --seeds "$count" --health
        check "primary-$from+$count" simulate_seeds --from "$from" --seeds "$count" --primary
        check "uplink-$from+$count" simulate_seeds --from "$from" --seeds "$count" --uplink
        check "rolled-back-disks-$from+$count" simulate_seeds --from "$from" --seeds "$count" --rolled-back-disks
    done
}

simulate_seeds() {
    build_simulation
    "$CARGO_TARGET_DIR/debug/simulate" "$@"
}
