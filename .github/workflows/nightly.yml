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
      image: docker.io/library/rust:1.100.1-bookworm
      # Some tests create mount namespaces, and some need an init process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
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
        uses: azure/setup-helm@v5
      - if: matrix.parts == 'site'
        uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/cache/restore@v6
        with:
          path: ~/.cache/qiang
          key: crates-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', 'storage/rocksdb.sh', 'storage/crc32c.cc') }}
          restore-keys: crates-
      - run: ./dev nightly ${{ matrix.parts }}
        env:
          TEST_REQUIRED_PROGRAMS: mariadb-server postgresql python3-venv
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: nightly-${{ strategy.job-index }}
          path: target/nightly

  # A Mac is only for a trial. The job is here and not in ci.yml, so that it blocks no release.
  macos:
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: ./dev build
      - name: Start the demo and sell one unit
        timeout-minutes: 10
        run: |
          ./dev demo --data-dir "$RUNNER_TEMP/demo" -o json >"$RUNNER_TEMP/ready" &
          demo=$!
          trap 'kill "$demo"' EXIT
          until grep -qs '^{"nodes"' "$RUNNER_TEMP/ready"; do kill -0 "$demo"; sleep 1; done
          post() { curl -sS --fail-with-body --retry 5 "http://127.0.0.1:7400/v1/$1" -d "$2"; }
          items='"items":[{"promotion_id":"phone","quantity":1}]'
          post grabs '{"order_id":"o-1","pin":"alice","ip":"203.0.113.9","channel":"web","replace":true,"revision":1,'"$items}"
          post orders/o-1/settle "{$items}" | jq --exit-status '.sold[0].quantity == 1'
          target/debug/qiang flows verify
      - if: failure()
        run: tail -n 100 "$RUNNER_TEMP"/demo/node-*.log
