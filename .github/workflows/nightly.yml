# The checks that are too slow for the gate: new seeds, mutants, an upgrade and real containers. See `./dev help`.
name: Nightly

on:
  schedule:
    - cron: "17 19 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        parts: [properties features upgrade shops, benchmarks future, simulation, mutants, site, containers, systemd incidents time-lapse]
    container:
      # The tag equals the channel in rust-toolchain.toml.
      image: docker.io/library/rust:1.95.0-bookworm
      # Some tests create mount namespaces, and some need an init process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The upgrade test builds the previous release.
          fetch-depth: 0
      - name: Install the programs that the tests need
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes --no-install-recommends chromium-headless-shell iproute2 mariadb-server nginx-light \
            postgresql prometheus python3-venv rclone
      - if: matrix.parts == 'containers'
        uses: azure/setup-helm@v4
      - if: matrix.parts == 'site'
        uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: actions/cache/restore@v4
        with:
          path: ~/.cache/qiang
          key: crates-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', 'storage/rocksdb.sh') }}
          restore-keys: crates-
      - run: ./dev nightly ${{ matrix.parts }}
        env:
          TEST_REQUIRED_PROGRAMS: mariadb-server postgresql python3-venv
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: nightly-${{ strategy.job-index }}
          path: target/nightly
