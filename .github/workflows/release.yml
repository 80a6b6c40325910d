# Publishes a GitHub release, the image and the chart when the workspace's version changes.
# The repository variables PUBLISH_PYPI and PUBLISH_NPM enable the registries; see CONTRIBUTING.md.
# This workflow has not run yet.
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
      - uses: actions/checkout@v7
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

  test:
    needs: version
    if: needs.version.outputs.tag != ''
    uses: ./.github/workflows/test.yml
    with:
      full: true

  # Proves that the embedded sinks come from their source.
  builtins:
    needs: version
    if: needs.version.outputs.tag != ''
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.95.0 --profile minimal --target wasm32-unknown-unknown
      - run: cargo +1.95.0 xtask builtins --verify

  build:
    needs: version
    if: needs.version.outputs.tag != ''
    strategy:
      fail-fast: false
      matrix:
        # The container has an older glibc than the runner, so that the program runs on older systems.
        include:
          - { runner: ubuntu-24.04, container: "docker.io/library/rust:1.95-bookworm" }
          - { runner: ubuntu-24.04-arm, container: "docker.io/library/rust:1.95-bookworm" }
          - { runner: macos-15, container: "" }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    env:
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 24
      - if: runner.os == 'Linux'
        run: apt-get update && apt-get install --yes --no-install-recommends python3-pip python3-venv
      - if: runner.os == 'macOS'
        run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: MZ_WASM_SINK_COMMIT="$GITHUB_SHA" cargo xtask dist
      - name: Install the wheel and the npm package, and run the demo from each
        run: |
          dist="$PWD/target/dist"
          cd "$(mktemp -d)"
          python3 -m venv venv
          venv/bin/pip install --no-index --find-links "$dist" mz-wasm-sink
          venv/bin/python -m mz_wasm_sink demo
          npm install --offline --prefix . "$dist"/mz-wasm-sink-[0-9]*.tgz
          node_modules/.bin/mz-wasm-sink demo
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/dist

  image:
    needs: [version, test, builtins]
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: amd64 }
          - { runner: ubuntu-24.04-arm, arch: arm64 }
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: read
      packages: write
    env:
      TAG: ${{ needs.version.outputs.tag }}
      ARCH: ${{ matrix.arch }}
      TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
      - run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}:${TAG#v}-$ARCH"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          docker build --file host/deploy/Containerfile --build-arg MZ_WASM_SINK_COMMIT="$GITHUB_SHA" --tag "$image" .
          docker run --rm "$image" --version
          docker push "$image"

  publish:
    needs: [version, build, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
      - name: Publish the multi-platform image and the chart
        env:
          TAG: ${{ needs.version.outputs.tag }}
          TOKEN: ${{ github.token }}
        run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}" version="${TAG#v}"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          docker buildx imagetools create --tag "$image:$version" "$image:$version-amd64" "$image:$version-arm64"
          sed -i "s|^  repository: \"\"$|  repository: $image|" host/deploy/chart/values.yaml
          helm package host/deploy/chart --version "$version" --app-version "$version"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm push "mz-wasm-sink-$version.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - uses: actions/download-artifact@v8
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

  pypi:
    needs: publish
    if: vars.PUBLISH_PYPI == 'true'
    runs-on: ubuntu-24.04
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: artifacts
      - name: Select the program's wheels
        run: mkdir dist && cp artifacts/*/mz_wasm_sink-[0-9]*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          # Lets a second attempt finish an upload that failed between two wheels.
          skip-existing: true

  npm:
    needs: publish
    if: vars.PUBLISH_NPM == 'true'
    runs-on: ubuntu-24.04
    environment: npm
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
      # Trusted publishing needs npm 11.5.1 or newer, which the latest Node.js 24 includes.
      - uses: actions/setup-node@v7
        with:
          node-version: 24
          check-latest: true
      - uses: actions/download-artifact@v8
        with:
          path: artifacts
      - name: Merge the packages of all platforms, and run the demo from the result
        run: |
          .github/merge-npm-packages.sh package "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" artifacts/*/mz-wasm-sink-[0-9]*.tgz
          npm pack ./package
          npm install --offline --prefix installed ./mz-wasm-sink-*.tgz
          installed/node_modules/.bin/mz-wasm-sink demo
      - run: npm publish ./mz-wasm-sink-*.tgz
