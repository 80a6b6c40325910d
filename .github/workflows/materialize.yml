# Tests against the latest release of Materialize every night. This workflow has not run yet.
name: materialize

on:
  schedule:
    - cron: "43 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  latest:
    runs-on: ubuntu-24.04
    # The tests install PostgreSQL as root.
    container:
      image: docker.io/library/rust:1.95-bookworm
      options: --init
    services:
      materialized:
        image: materialize/materialized:latest
    env:
      MATERIALIZE_TEST_URL: postgres://materialize@materialized:6875/materialize?sslmode=disable
      MATERIALIZE_TEST_SYSTEM_URL: postgres://mz_system@materialized:6877/materialize?sslmode=disable
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Wait for Materialize
        run: timeout 120 bash -c 'until true </dev/tcp/materialized/6875; do sleep 1; done'
      - run: .ci/run --only materialize
