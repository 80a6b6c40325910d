# Runs the default tests for each change, and all of them every night and before a release.
# This workflow has not run yet.
name: test

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      full:
        description: Run `cargo xtask test --full`
        type: boolean
        default: true
  workflow_call:
    inputs:
      full:
        type: boolean
        required: true

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    # The tests install Debian packages as root, and one mounts a file system.
    container:
      image: docker.io/library/rust:1.95-bookworm
      options: --init --privileged
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v7
        with:
          node-version: 24
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 17
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Caches the compiled dependencies. Only main saves, so pull requests cannot evict its cache.
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run ${{ (inputs.full || github.event_name == 'schedule') && '--full' || '' }}
      # The cache would empty the folders of servers and tools, and restore them incomplete.
      - name: Keep only the debug build for the cache
        run: find target -mindepth 1 -maxdepth 1 ! -name debug -exec rm -rf {} +

  # The tests that need no server. macOS is untested, so a failure here does not hold up a release.
  macos:
    runs-on: macos-15
    continue-on-error: true
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo build --workspace --all-targets
      - run: cargo test --no-fail-fast
