# Publishes a GitHub release when the workspace's version changes.
name: release

on:
  push:
    branches: [main]
    paths: [Cargo.toml]
  workflow_dispatch:

concurrency: release

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    outputs:
      tag: ${{ steps.version.outputs.tag }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - id: version
        env:
          BEFORE: ${{ github.event.before }}
        run: |
          version() { git show "$1:Cargo.toml" | sed -n 's/^version = "\(.*\)"$/\1/p'; }
          new=$(version HEAD)
          if [ -n "$BEFORE" ] && [ "$(version "$BEFORE")" = "$new" ]; then exit 0; fi
          if [ -z "$(git tag --list "v$new")" ]; then echo "tag=v$new" >> "$GITHUB_OUTPUT"; fi

  build:
    needs: version
    if: needs.version.outputs.tag != ''
    strategy:
      matrix:
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: cargo xtask test --only packages
      - run: cargo xtask dist
      - run: target/release/mz-wasm-sink demo
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/dist

  publish:
    needs: [version, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: artifacts
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          TAG: ${{ needs.version.outputs.tag }}
        run: |
          for folder in artifacts/*; do cp "$folder"/mz* .; done
          sha256sum mz* > SHA256SUMS
          gh release create "$TAG" --target "$GITHUB_SHA" --generate-notes mz* SHA256SUMS
