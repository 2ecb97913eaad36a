#!/usr/bin/env bash
# Runs the GPU kernels under Oclgrind, which reports data races and invalid memory accesses. This takes about 15
# minutes, and needs IDLEMESH_TESTDATA.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source .ci/lib

driver=/usr/lib/oclgrind/liboclgrind-rt-icd.so
[ -e $driver ] || { echo 'install the package oclgrind' >&2 && exit 2; }
# Without forced inlining, the interpreter has far fewer values to set up for each thread.
export OCL_ICD_VENDORS=$driver OCLGRIND_DATA_RACES=1 OCLGRIND_LOG=$work/log OCLGRIND_BUILD_OPTIONS=-Dalways_inline=

check() {
  slow -timeout 2h "$@"
  if [ -s "$work/log" ]; then head -n 100 "$work/log" && exit 1; fi
}
check ./gpu/device/opencl -run TestConformance -device 0 -group 64
check ./gpu/model/llm -run TestExactLogitsOfStories/Q8_0 -device opencl:0
# These commands reach the fast CUDA kernels. The barriers in the portable twins can hide a race.
check ./gpu/device/opencl -device 0 -fast \
  -run 'TestSameBits/gemm_gguf,(Q6_K|Q4_K|F16),[23]x|TestSameBits/attention_paged,3x/ordinary'
