name: Dependencies
on:
  push:
    branches: [main]
  pull_request:
  # Advisories appear without any change here.
  schedule:
    - cron: "17 5 * * 1"
permissions:
  contents: read
jobs:
  deny:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
      - uses: actions/cache@v5
        with:
          path: /usr/local/cargo/bin/cargo-deny
          key: cargo-deny-${{ hashFiles('Cargo.lock', '.deny.toml') }}
      - run: command -v cargo-deny || cargo install --locked cargo-deny
      - run: cargo deny check advisories licenses bans sources
