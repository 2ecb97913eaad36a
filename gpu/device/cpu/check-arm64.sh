#!/usr/bin/env bash
# Runs the arm64 build under qemu: gpu/device/cpu/check-arm64.sh [full]
# It checks the golden vectors and int8 training, and counts the instructions of a quantized matmul. With full, it also
# runs all tests of gpu/device/cpu, and compares a job's output with that of this machine's build, which needs Linux 6.7.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source .ci/lib

if [[ ! "$*" =~ ^(full)?$ ]]; then
  echo 'usage: gpu/device/cpu/check-arm64.sh [full]' >&2
  exit 2
fi
export QEMU_CPU=neoverse-n1
arm() { GOARCH=arm64 CGO_ENABLED=0 "$@"; }

GOTESTSUM_FORMAT=standard-verbose on_arm64 -run Golden ./gpu/internal/selftest | tee "$work/log"
grep -q NEON "$work/log"
on_arm64 -run Int8Training ./gpu/internal/tasktest
if [ $# = 1 ]; then
  on_arm64 -timeout 0 ./gpu/device/cpu
else
  on_arm64 -run 'TestWeightsMakeTheSameBits|WithEveryInstructionSet|TestLaunchAllocatesNothing' ./gpu/device/cpu
fi
arm go test -c -tags slow -o "$work/cpu.test" ./gpu/device/cpu

# instructions CASE SETTING counts what the packages under gpu execute for a case of BenchmarkMatmulOnce.
instructions() {
  GODEBUG=cpu.asimddp=$2 qemu-aarch64 -singlestep -d nochain,exec -D /dev/stdout \
    "$work/cpu.test" -test.run '^$' -test.bench "MatmulOnce/^$1\$" -test.benchtime 1x 2> /dev/null |
    grep -cE ' idlemesh/gpu/(device/cpu|kernel)\.'
}
cases=('Q4_K,1')
[ $# = 0 ] || cases+=('Q4_K,16' 'Q6_K,1')
for c in "${cases[@]}"; do
  scalar=$(instructions "$c" off) neon=$(instructions "$c" on)
  echo "$c: $scalar instructions in plain Go, $neon with NEON: an estimated $((scalar / neon)) times the throughput"
  [ "$scalar" -ge $((8 * neon)) ]
done
[ $# = 1 ] || exit 0

# meshctl starts its workers with exec, so the kernel must hand arm64 programs to qemu. The rule lasts only as long as
# the namespace.
go build -o "$work/meshctl-native" ./cli/meshctl
arm go build -o "$work/meshctl" ./cli/meshctl
GOOS=wasip1 GOARCH=wasm go build -o "$work/sweep.wasm" ./wasm-examples/sweep
"$work/meshctl-native" --home "$work/native" submit "$work/sweep.wasm" > "$work/want"
unshare --user --map-root-user --mount bash -euc '
  mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
  echo ":arm64:M:18:\xb7\x00::$(command -v qemu-aarch64):P" > /proc/sys/fs/binfmt_misc/register
  "$1/meshctl" --home "$1/emulated" submit "$1/sweep.wasm"' - "$work" | tee "$work/got"
[ -s "$work/got" ]
diff "$work/want" "$work/got"
