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
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-node@v4
        with:
          node-version: 20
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
    container: rust:1.95-bookworm
    strategy:
      fail-fast: false
      matrix:
        parts: [lint library, protocol, mutants]
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - run: tools/check ${{ matrix.parts }}
  dependencies:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: /usr/local/cargo/bin/cargo-deny
          key: cargo-deny-${{ hashFiles('Cargo.lock', '.deny.toml') }}
      - run: command -v cargo-deny || cargo install --locked cargo-deny
      - run: cargo deny check advisories licenses bans sources
