name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y buildah crossbuild-essential-arm64 crossbuild-essential-armhf gh lld qemu-user valgrind
      - run: rustup target add aarch64-unknown-linux-gnu armv7-unknown-linux-gnueabihf
      - run: TAG="$GITHUB_REF_NAME" tools/package/release target/dist
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes-file target/dist/NOTES.md target/dist/*
        env:
          GH_TOKEN: ${{ github.token }}
