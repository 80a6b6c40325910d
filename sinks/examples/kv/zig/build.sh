#!/bin/sh
# Compiles the sink to the file $1.
set -eu
sdk=../../../../guest-sdk/c
# Its package for Python has another name.
zig=$(command -v zig || command -v python-zig)
header=$1.zig
trap 'rm -f "$header" "$1.o"' EXIT
"$zig" translate-c -target wasm32-wasi -lc "$sdk/mz_sink.h" > "$header"
"$zig" build-exe -target wasm32-wasi -mexec-model=reactor -lc -O ReleaseFast -fstrip \
  -rdynamic --stack 1048576 \
  "$sdk/mz_sink.c" "$sdk/mz_text.c" --dep mz -Mroot=src/sink.zig -Mmz="$header" -femit-bin="$1"
