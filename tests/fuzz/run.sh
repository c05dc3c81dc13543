# shellcheck shell=bash
# `./dev fuzz`, which ./dev includes. It uses the results of tests/nightly.sh, so one finding does not end the run.

: "${CARGO_TARGET_DIR:?}"

fuzz_options=(--fuzz-dir tests/fuzz --target-dir "$CARGO_TARGET_DIR/fuzz" --dev --sanitizer none)

run_fuzz() {
    local minutes=20 targets=() target
    while (($#)); do
        case $1 in
            --minutes) need_number "$@" && minutes=$2 && shift ;;
            *)
                [[ -f tests/fuzz/targets/$1.rs ]] || die "fuzz takes --minutes N and names from tests/fuzz/targets, not '$1'"
                targets+=("$1")
                ;;
        esac
        shift
    done
    ((${#targets[@]})) || mapfile -t targets < <(basename --suffix .rs tests/fuzz/targets/*.rs)
    prepare
    cargo fuzz --version >/dev/null 2>&1 || die "cargo-fuzz is needed: cargo install --locked cargo-fuzz"
    step "collecting the tests' inputs" collect_corpus
    step "building the targets" cargo fuzz build "${fuzz_options[@]}"
    # shellcheck disable=SC2034 # tests/nightly.sh reads it.
    results=$CARGO_TARGET_DIR/fuzz/results
    open_results ''
    for target in "${targets[@]}"; do check "$target" fuzz_target "$target" "$minutes"; done
    close_results
}

# Runs the tests that call `keep_for_fuzzer`.
collect_corpus() {
    FUZZ_CORPUS=$PWD/tests/fuzz/corpus run_cargo test --quiet --workspace --lib -- fuzz_tests:: fast_path::http_request:: \
        redis::parser:: request::grab_body:: request::batch_body:: \
        tests::{cells,formatting,mappings,notes,plans,schedules,shop_exports,suggestions}::
}

# Usage: fuzz_target TARGET MINUTES
fuzz_target() {
    # The inputs may grow beyond the size limit of a Redis command.
    cargo fuzz run "${fuzz_options[@]}" "$1" -- -max_len=70000 -max_total_time=$(($2 * 60)) -timeout=10 -rss_limit_mb=2048
}
