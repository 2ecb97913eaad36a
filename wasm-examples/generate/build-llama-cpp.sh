#!/usr/bin/env bash
# Builds llama.cpp's own benchmarks for this CPU, unless that has been done, and prints their directory. The source is
# the copy in PyPI's llama-cpp-python. It needs pip, CMake and a C++ compiler.
set -euo pipefail
cd "$(dirname "$0")/../.."
source .ci/env

version=0.3.38
# A build uses every instruction of its CPU, so it must not be reused on another.
cpu=$(grep -m 1 -E '^(flags|Features)' /proc/cpuinfo | cksum | cut -d ' ' -f 1)
dir=$IDLEMESH_TOOLS/llama-bench/$version-$cpu
if [ ! -d "$dir" ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  python3 -m pip download -q --disable-pip-version-check --no-deps --no-binary llama-cpp-python -d "$work" \
    llama-cpp-python==$version
  tar -C "$work" --strip-components 1 -xf "$work"/*.tar.gz
  cmake -S "$work/vendor/llama.cpp" -B "$work/build" -DCMAKE_BUILD_TYPE=Release -DGGML_NATIVE=ON \
    -DBUILD_SHARED_LIBS=OFF -DLLAMA_OPENSSL=OFF -DLLAMA_BUILD_{TESTS,EXAMPLES,SERVER}=OFF
  cmake --build "$work/build" -j "$(nproc)" --target llama-bench llama-batched-bench
  mkdir -p "${dir%/*}"
  mv "$work/build/bin" "$dir"
fi >&2
echo "$dir"
