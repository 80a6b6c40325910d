#!/usr/bin/env bash
# Merges the npm packages of several platforms into one folder for `npm publish`, because a registry
# accepts only one package for each name and version.
#
# Usage: merge-npm-packages.sh OUT REPOSITORY_URL PACKAGE.tgz...
set -euo pipefail
out=$1 repository=$2
shift 2

mkdir "$out"
for package in "$@"; do
    tar -xzf "$package" -C "$out" --strip-components 1
    platform=$(cd "$out" && node -p 'const p = require("./package.json"); p.os + "-" + p.cpu')
    mkdir "$out/bin/$platform"
    mv "$out/bin/mz-wasm-sink" "$out/bin/$platform"
done
cd "$out"

cat > bin/mz-wasm-sink <<'LAUNCHER'
#!/bin/sh
# Runs this platform's program. With `exec`, signals and the exit code need no forwarding.
platform=$(uname -sm)
case $platform in
    'Linux x86_64') folder=linux-x64 ;;
    'Linux aarch64') folder=linux-arm64 ;;
    'Darwin arm64') folder=darwin-arm64 ;;
    *) echo "mz-wasm-sink has no program for $platform; install it with cargo" >&2; exit 2 ;;
esac
# npm installs the command as a symbolic link, and macOS 11 has no `readlink -f`.
self=$0
while link=$(readlink "$self"); do
    case $link in
        /*) self=$link ;;
        *) self=$(dirname "$self")/$link ;;
    esac
done
exec "$(dirname "$self")/$folder/mz-wasm-sink" "$@"
LAUNCHER
chmod +x bin/mz-wasm-sink

# npm refuses a package with `libc` on macOS.
npm pkg delete libc
npm pkg set --json 'os=["linux","darwin"]' 'cpu=["x64","arm64"]'
# Trusted publishing requires the manifest to name the repository of the workflow.
npm pkg set repository.type=git "repository.url=git+$repository.git"
