# shellcheck shell=bash
# `./dev release`, which ./dev includes. It builds every file of a release for this machine's architecture, installs the
# files outside the checkout and runs a sale with them. It publishes nothing.

: "${CARGO_TARGET_DIR:?}"

# The newest symbol versions that RHEL 9 has.
SYMBOL_VERSIONS_MAX=(GLIBC_2.34 GLIBCXX_3.4.29)

dist=$CARGO_TARGET_DIR/dist
packaged=$CARGO_TARGET_DIR/package/release
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)

run_release() {
    [[ $* == '' || $* == --quick ]] || die "release takes no argument but --quick, not '$*'"
    need_release_tools
    local arch
    arch=$(dpkg --print-architecture)
    rm -rf "$dist"
    mkdir -p "$dist"
    # These need no binary, so they fail before the long builds.
    write_release_notes
    step "the site" release_site
    step "the chart" release_chart
    step "the binaries and the Debian package" ./dev package "$@"
    step "the tarball" release_binaries "$arch"
    step "the Kafka sink" release_kafka "$arch" "$@"
    step "the client libraries" release_clients
    step "the image" release_image "$arch"
    step "a sale with the tarball and the package" install_release
    # The checksums come last, so only a release that has passed every check has them.
    (cd "$dist" && sha256sum qiang* | tee SHA256SUMS)
    say "the release is in $dist"
}

need_release_tools() {
    ((EUID == 0)) || die "a release is tested in containers, so it needs root"
    need_cargo
    local program
    for program in dpkg go helm javac npm objdump python3; do
        command -v "$program" >/dev/null || die "a release needs $program, which is not in PATH"
    done
    apt_install libfaketime libssl-dev mariadb-server pgbouncer postgresql python3-venv redis-server redis-tools zlib1g-dev
    export TEST_REQUIRED_PROGRAMS='go javac libfaketime mariadb-server npm pgbouncer postgresql python3-venv redis-server'
}

write_release_notes() {
    awk -v heading="## [$version]" '/^## / { inside = index($0, heading) == 1; next } inside' CHANGELOG.md >"$dist/notes.md"
    [[ -s $dist/notes.md ]] || die "CHANGELOG.md has no section [$version]"
}

# Usage: check_symbol_versions BINARY...
check_symbol_versions() {
    local allowed newest
    for allowed in "${SYMBOL_VERSIONS_MAX[@]}"; do
        newest=$({ objdump --dynamic-syms "$@" && echo "$allowed"; } | grep -oE "${allowed%_*}_[0-9.]+" | sort -V | tail -n1)
        [[ $newest == "$allowed" ]] || die "one of $* needs $newest, but RHEL 9 has only $allowed. Build on Debian 12"
    done
}

# Usage: write_tarball NAME FILE... The tarball has one folder, with these files and the licences.
write_tarball() {
    mkdir "$dist/$1"
    cp -r "${@:2}" LICENSE-* "$dist/$1"
    tar --create --gzip --remove-files --file "$dist/$1.tar.gz" --directory "$dist" "$1"
}

release_binaries() {
    check_symbol_versions "$packaged"/{qiang,qiang-load}
    write_tarball "qiang-$version-linux-$1" "$packaged"/{qiang,qiang-load,third-party.gz} CHANGELOG.md \
        server/package/{README.md,node.toml,*.service,*.env} deploy/{prometheus/alerts.yml,grafana/dashboard.json}
    # GitHub renames a file with a tilde, which a pre-release's package has.
    local deb=("$CARGO_TARGET_DIR"/package/debian/qiang_*.deb)
    cp "${deb[0]}" "$dist/$(basename "${deb[0]}" | tr '~' -)"
}

release_kafka() {
    local profile=release folder=release
    if [[ ${2:-} == --quick ]]; then profile=dev folder=debug; fi
    test_kafka "$packaged/qiang" --profile "$profile"
    strip --strip-unneeded -o "$packaged/qiang-sink-kafka" "$CARGO_TARGET_DIR/kafka/$folder/qiang-sink-kafka"
    check_symbol_versions "$packaged/qiang-sink-kafka"
    local licences=$CARGO_TARGET_DIR/kafka/third-party.gz
    server/package/licences.sh --manifest-path server/kafka/Cargo.toml | gzip -9n >"$licences"
    write_tarball "qiang-sink-kafka-$version-linux-$1" "$packaged/qiang-sink-kafka" "$licences"
}

release_clients() {
    QIANG_BINARY=$packaged/qiang clients/check package
    cp "$CARGO_TARGET_DIR"/clients/packages/* "$dist"
}

release_site() {
    build_site
    write_tarball "qiang-site-$version" "$CARGO_TARGET_DIR"/site/*
}

release_chart() {
    cp -rL deploy/helm/qiang "$dist/chart"
    sed -i "s|^  repository: qiang$|  repository: ${RELEASE_IMAGE:-qiang}|" "$dist/chart/values.yaml"
    helm package "$dist/chart" --destination "$dist"
    rm -r "$dist/chart"
}

# Runs podman in the Debian system of `deploy/check containers`.
in_podman() { deploy/containers/enter.sh "$CARGO_TARGET_DIR/containers/root" "$PWD" podman "$@"; }

release_image() {
    deploy/check containers "$packaged/qiang" test_image
    in_podman tag localhost/qiang:test "localhost/qiang:$version-$1"
    in_podman save --quiet --output /input/image.tar "localhost/qiang:$version-$1"
    gzip <"$CARGO_TARGET_DIR/containers/root/input/image.tar" >"$dist/qiang-image-$version-$1.tar.gz"
    in_podman rmi "localhost/qiang:$version-$1"
}

install_release() {
    local files=$CARGO_TARGET_DIR/containers/root/input/release
    install -D --target-directory "$files" "$dist"/*.deb "$dist/qiang-$version"-linux-*.tar.gz deploy/release/install.sh
    in_podman run --rm --network=none --volume=/packages:/packages:ro --volume=/input/release:/release:ro \
        base /release/install.sh "$version" "${BUILD_COMMIT:-}"
}
