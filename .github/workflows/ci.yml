# The gate: all tests and checks. `.ci/run` installs what they need.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # .ci/run expects root on Debian. The tag equals the channel in rust-toolchain.toml.
      image: docker.io/library/rust:1.100.1-bookworm
      # Some tests create network and mount namespaces, and some need an init process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install the programs that .ci/run expects
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes --no-install-recommends default-jdk-headless maven
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/cache@v6
        with:
          path: ~/.cache/qiang
          key: crates-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', 'storage/rocksdb.sh', 'storage/crc32c.cc') }}
          restore-keys: crates-
      - run: bash .ci/run

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    defaults:
      run:
        working-directory: deploy
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Build the image from the sources, start the Compose project and sell one unit
        run: |
          docker compose up --detach
          qiang() { docker compose exec -T node-1 qiang "$@"; }
          for _ in {1..60}; do if qiang health; then break; fi; sleep 2; done
          qiang promo create tea --quantity 1
          qiang grab --order o-1 --pin alice --ip 203.0.113.9 tea:1
      - if: failure()
        run: docker compose logs
