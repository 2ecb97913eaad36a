#!/usr/bin/env bash
# Measures the engine on an idle Linux machine: cli/internal/cmd/servecmd/speed.sh llama.cpp|speculation|split MODEL.gguf [FLAG…]
# Flags go to go test, such as -draft SMALL.gguf for speculation, or -bench Beside/f16.
set -euo pipefail
if [ $# -lt 2 ]; then
  echo 'usage: cli/internal/cmd/servecmd/speed.sh llama.cpp|speculation|split MODEL.gguf [FLAG…]' >&2
  exit 2
fi
what=$1 model=$(realpath "$2")
shift 2
cd "$(dirname "$0")/../../../.."

test=(go test -count=1 -timeout 2h -tags "slow,models" -v)
case $what in
llama.cpp)
  dir=$(wasm-examples/generate/build-llama-cpp.sh)
  "${test[@]}" ./cli/internal/cmd/servecmd -run '^$' -bench 'Beside|BatchedDecoding' -benchtime 1x -gguf "$model" -llama-bench "$dir" "$@"
  ;;
speculation) "${test[@]}" ./cli/internal/cmd/servecmd -run '^$' -bench Speculation -benchtime 1x -gguf "$model" "$@" ;;
split) "${test[@]}" ./cli/internal/serving/replica -run SplitSpeed -gguf "$model" "$@" ;;
*) echo "unknown measurement $what: use llama.cpp, speculation or split" >&2 && exit 2 ;;
esac
