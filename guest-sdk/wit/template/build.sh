#!/bin/sh
# `mz-wasm-sink build` runs this in the project directory. It must compile the sink to the file
# $1: a core module, or a component. README.md has commands for some languages.
set -eu

echo "build.sh: add the command that compiles the sink to \"\$1\"" >&2
exit 1
