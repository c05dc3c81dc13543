#!/usr/bin/env bash
# Compiles the RocksDB that the crate librocksdb-sys brings, as one archive: `rocksdb.sh FOLDER LEVEL` makes
# FOLDER/librocksdb.a, optimized by LEVEL (-O1, -O3). The crate links it where ROCKSDB_LIB_DIR names the folder.
#
# Left to itself, the crate compiles 343 files one by one, and each of them the same headers first. Here neighbours are
# compiled together, which takes a sixth of the time. The definitions are those of the crate's build script.
set -euo pipefail

folder=$1 level=$2
# The features that qiang does not use, which the -O1 build omits. The linker drops the unused functions that refer to
# them. If qiang starts to use one, linking fails with an undefined symbol.
unused=(db/{db_impl/db_impl_follower,experimental,repair} env/fs_on_demand test_util tools
    table/{adaptive,external_table,sst_file_dumper,sst_file_reader}
    utilities/{agg_merge,backup,blob_db,cache_dump,cassandra,checkpoint,copy_engine,debug,env_mirror,fault_injection}
    utilities/{option_change,persistent_cache,secondary_index,simulator_cache,sorted_run}
    utilities/transactions/{lock,optimistic,pessimistic,transaction,write})
# `./dev optimize` needs them all, because the linker keeps every function of an instrumented binary.
[[ $level == -O1 ]] || unused=()
# Each part compiles the same headers again, so fewer parts are quicker, but each needs more memory. A multiple of the
# cores keeps them all busy until the end.
parts_min=$((${#unused[@]} ? 6 : 8))
parts=$((((parts_min - 1) / $(nproc) + 1) * $(nproc)))

say() { printf 'dev: %s\n' "$*" >&2; }

# How many compilers run at once: as many as cargo would start, if memory allows. The largest part takes 1.5 GB.
compilers() {
    local count=${CARGO_BUILD_JOBS:-} free_kb limit_bytes part_kb=1600000
    [[ $count =~ ^-?[1-9][0-9]*$ ]] || count=$(nproc)
    # As with cargo, a negative number is so many fewer than there are cores.
    ((count > 0)) || count=$(($(nproc) + count))
    free_kb=$(awk '/^MemAvailable:/ { print $2 }' /proc/meminfo)
    # In a container, that is the host's.
    limit_bytes=$(cat /sys/fs/cgroup/memory.max 2>/dev/null || true)
    if [[ $limit_bytes =~ ^[0-9]+$ ]] && ((limit_bytes / 1024 < free_kb)); then free_kb=$((limit_bytes / 1024)); fi
    ((count * part_kb <= free_kb)) || count=$((free_kb / part_kb))
    echo $((count > 1 ? count : 1))
}

# Where cargo keeps the sources of a crate. In CI a stale Cargo.lock must fail, and not be rewritten here.
sources_of() {
    local metadata=(cargo metadata --format-version 1)
    if [[ ${CI:-} == true ]]; then metadata+=(--locked); fi
    "${metadata[@]}" | grep -oE "\"manifest_path\":\"[^\"]*/$1-[^/\"]*/Cargo.toml\"" | head -n1 |
        sed 's/.*:"//; s|/Cargo.toml"||'
}

cd "$(dirname "${BASH_SOURCE[0]}")/.."
crate=$(sources_of librocksdb-sys)
lz4=$(sources_of lz4-sys)
[[ -d $crate/rocksdb && -d $lz4/liblz4/lib ]] || {
    say "the sources of RocksDB were not found among cargo's crates"
    exit 1
}

mkdir -p "$folder"
work=$(mktemp -d "$folder/part.XXXXXX")
trap 'rm -rf "$work"' EXIT

# GCC 12 has a new version of std::condition_variable::wait, which RHEL 9's libstdc++ lacks. The old version differs only
# for a cancelled thread, and RocksDB cancels none.
wait_symbol=_ZNSt18condition_variable4waitERSt11unique_lockISt5mutexE
cat >"$work/prelude.h" <<SOURCE
#include <cstdint>
#if defined(__GLIBC__) && defined(__GLIBCXX__)
__asm__(".symver $wait_symbol,$wait_symbol@GLIBCXX_3.4.11");
#endif
SOURCE

flags=("$level" -std=c++20 -fPIC -ffunction-sections -fdata-sections -w -include "$work/prelude.h"
    -I"$crate/rocksdb/include" -I"$crate/rocksdb" -I"$crate" -I"$lz4/liblz4/lib"
    -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX
    -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT
    -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT)

# Neighbours stay together, since they include the same headers. The parts have about the same weight. A file weighs its
# size, plus 10 kB for the templates that it instantiates.
grep -vf <(printf '^%s\n' "${unused[@]}" util/{build_version,crc32c.cc}) "$crate/rocksdb_lib_sources.txt" |
    (cd "$crate/rocksdb" && xargs stat -c '%s %n') |
    awk -v parts="$parts" -v work="$work" '
        { before[NR] = total; total += $1 + 10000; file[NR] = $2 }
        END {
            for (n = 1; n <= NR; n++)
                print "#include \"rocksdb/" file[n] "\"" >(work "/part." int(before[n] * parts / total) ".cc")
        }'
cp "$crate/build_version.cc" "$work/version.cc"
# storage/crc32c.cc explains the two copies of the checksum.
cp storage/crc32c.cc "$work"
if [[ $("${CXX:-c++}" -dumpmachine) == x86_64* ]]; then
    "${CXX:-c++}" "${flags[@]}" -msse4.2 -mpclmul -Dcrc32c=crc32c_sse42 \
        -c "$crate/rocksdb/util/crc32c.cc" -o "$work/crc32c_sse42.o"
    # The linker must not use this copy's std::string functions elsewhere, because they may need SSE4.2 too.
    objcopy --remove-section=.group --wildcard --keep-global-symbol='*crc32c_sse42*' "$work/crc32c_sse42.o"
fi

compile() {
    "${CXX:-c++}" "${@:2}" -c "$1" -o "$1.o"
    say "RocksDB: $(find "$(dirname "$1")" -name '*.cc.o' -size +0 | wc -l) of $(find "$(dirname "$1")" -name '*.cc' | wc -l) parts are compiled"
}
export -f compile say
printf '%s\0' "$work"/*.cc | xargs -0 -P "$(compilers)" -I{} bash -c 'set -e; compile "$@"' bash {} "${flags[@]}"

ar crs "$work/librocksdb.a" "$work"/*.o
# Moved when it is whole, so that an interrupted run leaves nothing that could be taken for it.
mv "$work/librocksdb.a" "$folder/librocksdb.a"
