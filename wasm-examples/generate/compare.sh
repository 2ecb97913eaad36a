#!/usr/bin/env bash
# Compares speed with llama.cpp's llama-bench, and logits with its build in the npm package node-llama-cpp:
#   wasm-examples/generate/compare.sh [FLAG of go test…]
# It needs Node.js 20, CMake and an idle Linux machine. GOMAXPROCS sets the threads of both. Speed is measured on MODEL
# from Hugging Face, which the first run downloads and quantises under $IDLEMESH_TOOLS (6.5 GB for the default).
set -euo pipefail
cd "$(dirname "$0")/../.."
source .ci/env
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
version=3.22.3
npm install --prefix "$dir" --silent --no-audit --ignore-scripts --omit=optional \
  "node-llama-cpp@$version" "@node-llama-cpp/linux-$(node -p process.arch)@$version"
bench=$(wasm-examples/generate/build-llama-cpp.sh)

go build -o bin/meshctl ./cli/meshctl
models=
for mix in q4_k_m q8_0; do
  path=$(bin/meshctl --home "$IDLEMESH_TOOLS/generate" models add "hf:${MODEL:-HuggingFaceTB/SmolLM2-1.7B-Instruct}" \
    --quantize $mix -o json | node -p 'JSON.parse(fs.readFileSync(0)).files[0].path')
  models+=${models:+:}$path
done
go test -tags slow -count=1 -timeout 1h -v -run 'TestReference|TestSpeed' ./wasm-examples/generate -llama.cpp "$dir" \
  -llama-bench "$bench" -models "$models" "$@"
