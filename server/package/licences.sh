#!/usr/bin/env bash
# Prints the licences of all crates linked into some binaries. Each text appears once, under the crates that use it.
# The arguments select the packages, as for `cargo tree`.
set -euo pipefail

declare -A crates texts
while read -r name version _; do
    while IFS= read -r file; do
        key=$(cksum <"$file")
        texts[$key]=$file
        crates[$key]+=" $name"
    done < <(find "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-${version#v}" -maxdepth 4 -type f \
        \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) ! -name '*.rs' 2>/dev/null | sort)
done < <(cargo tree --locked "$@" --edges normal --prefix none --format '{p}' | grep -v '(/' | sort -u)
for key in $(printf '%s\n' "${!texts[@]}" | tr ' ' _ | sort); do
    key=${key/_/ }
    printf '==== %s\n\n' "$(tr ' ' '\n' <<<"${crates[$key]# }" | sort -u | paste -sd ' ')"
    cat "${texts[$key]}"
    printf '\n\n'
done
