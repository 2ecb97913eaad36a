#!/usr/bin/env bash
# Compares logits, tokens and speed with the llama.cpp build in the npm package node-llama-cpp:
#   wasm-examples/generate/compare.sh [FLAG of go test…]
# It needs Node.js 20 and an idle Linux machine. GOMAXPROCS sets the threads of both.
set -euo pipefail
cd "$(dirname "$0")"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
version=3.22.3
npm install --prefix "$dir" --silent --no-audit --ignore-scripts --omit=optional \
  "node-llama-cpp@$version" "@node-llama-cpp/linux-$(node -p process.arch)@$version"
go test -count=1 -timeout 30m -v -run 'TestReference|TestSpeed' . -llama.cpp "$dir" "$@"
