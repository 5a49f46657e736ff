name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The checks install Debian's packages and create network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y python3-venv
      - run: rustup component add clippy rustfmt
      - run: .ci/run
        env:
          # Empty for a push to main, so that all parts run.
          CHECK_SINCE: ${{ github.event.pull_request.base.sha }}
  # The parts that `tools/check --quick` shortens, in full.
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container: rust:1.100-bookworm
    strategy:
      fail-fast: false
      matrix:
        # Of `opt_in`, the tests that need recordings or a mounted disk are skipped here.
        parts: [lint library, protocol, mutants, world, opt_in, release]
    steps:
      - uses: actions/checkout@v6
        with:
          # The checks of upgrades build a released commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y python3-venv
      - run: rustup component add clippy rustfmt
      - run: tools/check ${{ matrix.parts }}
  # The README's first command, as far as it runs without a terminal.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: cargo run -- cluster start --demo --detach
      - run: target/debug/sensorctl wait healthy && target/debug/sensorctl cluster stop
