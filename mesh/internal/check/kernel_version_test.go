package check_test

import (
	"math/rand/v2"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
)

// The GPUs of a release with version 5 of the kernel table round the backward kernels differently.
func TestBackwardKernelsHaveAToleranceOnlyBeforeVersion6(t *testing.T) {
	for name, tc := range map[string]struct {
		device   meshtest.Cheat
		features record.Features
		want     record.CheckResult
	}{
		"another rounding in version 5": {rounding(1), 0, record.CheckClose},
		"another rounding in version 6": {rounding(1), record.FeatureKernels6, record.CheckFailed},
		"the same bits in version 6":    {meshtest.Call.Honest, record.FeatureKernels6, record.CheckPassed},
	} {
		b := newBench(t, tc.device.StartAsGPU)
		b.mode, b.features = record.CheckAll, tc.features
		p := randomProgram(rand.New(rand.NewPCG(3, 3)), kernel.SoftmaxBack)
		if v := b.judge(t.Context(), b.body(p), nil); v.Result != tc.want {
			t.Errorf("%s: %+v, want %v", name, v, tc.want)
		}
	}
}

// A node that has a kernel must refuse it like one that has not, or the two would disagree about an honest run.
func TestNewKernelRunsOnlyInItsVersion(t *testing.T) {
	at := func(t kernel.DType, off uint64) kernel.Operand {
		return kernel.Operand{Buffer: 1, Type: t, Offset: off}
	}
	p := meshtest.Program{Steps: 1, Data: make([]float32, 128), List: []kernel.Command{{
		Op: kernel.GemmGGUFBack, M: 1, N: 32, K: 1, Dst: at(kernel.F32, 0), A: at(kernel.F32, 128), B: at(kernel.F16, 256),
	}}}
	for features, want := range map[record.Features]int{0: 0, record.FeatureKernels6: 1} {
		calls := 0
		b := newBench(t, meshtest.Cheat(func(c meshtest.Call) error { calls++; return c.Honest() }).StartAsGPU)
		b.features = features
		if v := b.judge(t.Context(), b.body(p), nil); v.Result != record.CheckPassed || calls != want {
			t.Errorf("features %#x: %d kernel calls, want %d: %+v", features, calls, want, v)
		}
	}
}
