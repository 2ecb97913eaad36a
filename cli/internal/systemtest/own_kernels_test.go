//go:build slow && linux

package systemtest

import (
	"strings"
	"testing"

	"idlemesh/cli/internal/proctest"
)

// TestOwnerAllowsOwnKernelsOnAGPU runs a stranger's kernels in C on the PTX interpreter, with a check.
func TestOwnerAllowsOwnKernelsOnAGPU(t *testing.T) {
	t.Parallel()
	proctest.Need(t, "gcc", "make", "clang-22")
	m := newMesh(t)
	m.library("libcuda.so.1", "gpu/device/cuda/testdata/interpreter/libcuda.c", "-O2", "-DINTERPRETER", `-DLOG=""`, "-lm")
	m.AddEnv(provider, "LD_LIBRARY_PATH="+m.Path("lib"))
	m.startExactMesh("--device", "cuda:0", "--floor", "0")
	project := proctest.Source(t, "cli/internal/toolchain/kernellink/testdata/c")
	request := []string{"submit", "--verify", project, "--", "math"}
	dryRun := append([]string{"submit", "--dry-run"}, request[1:]...)
	m.Until("the test of the compiler", func() bool {
		_, err := m.Try(tenant, dryRun...)
		return err != nil && strings.Contains(err.Error(), "kernels of strangers")
	})
	m.Run(provider, "setup", "--no-input", "--own-kernels")
	m.Until("the new policy", func() bool {
		_, err := m.Try(tenant, dryRun...)
		return err == nil
	})
	m.Match(m.Run(tenant, request...), "^64 rows are right")
	if got := m.latestJob(tenant).Tasks[0]; got.Device.Backend != "cuda" || got.Check.Result != "passed" {
		t.Errorf("got %+v", got)
	}
}
