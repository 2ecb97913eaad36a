package check_test

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/meshtest"
)

// rounding returns an honest device whose sums have a random error. The error is relative to the root mean square of a
// result and not to each value, as it is when terms cancel.
func rounding(seed int) meshtest.Cheat {
	rng := rand.New(rand.NewPCG(uint64(seed), 4))
	return func(c meshtest.Call) error {
		size, spec := 0x1p-20, kernel.Find(c.Op)
		switch {
		case c.Op == kernel.GemmF16 || c.Op == kernel.AttentionF16:
			size = 0x1p-11
		case kernel.BaseVersion.IsExact(c.Op) && !c.IsMatmul() && !strings.HasPrefix(spec.Name, "attention"):
			return c.Honest()
		}
		return errors.Join(c.Honest(), c.Edit(false, func(b []byte) {
			at := func(i int) float64 { return float64(math.Float32frombits(binary.LittleEndian.Uint32(b[i:]))) }
			var squares float64
			for i := 0; i < len(b); i += 4 {
				if !math.IsNaN(at(i)) && !math.IsInf(at(i), 0) {
					squares += at(i) * at(i)
				}
			}
			rms := math.Sqrt(4 * squares / float64(len(b)))
			for i := 0; i < len(b); i += 4 {
				v := at(i) + size*min(rms, 16*math.Abs(at(i)))*(2*rng.Float64()-1)
				binary.LittleEndian.PutUint32(b[i:], math.Float32bits(float32(v)))
			}
		}))
	}
}

func skipAfter(calls int) meshtest.Cheat {
	skip := meshtest.Cheat(func(meshtest.Call) error { return nil })
	return skip.When(func(c meshtest.Call) bool { return c.Index > calls })
}

// offBy returns a device that gives the results of its last call of an Adder(10, 10) a relative error.
func offBy(relative float32) meshtest.Cheat {
	return meshtest.Cheat(func(c meshtest.Call) error {
		return errors.Join(c.Honest(), c.Edit(false, func(b []byte) {
			for element := range slices.Chunk(b, 4) {
				value := math.Float32frombits(binary.LittleEndian.Uint32(element))
				binary.LittleEndian.PutUint32(element, math.Float32bits(value*(1+relative)))
			}
		}))
	}).When(func(c meshtest.Call) bool { return c.Index == 100 })
}

func inexactBench(t *testing.T, device meshtest.Cheat) *bench {
	b := newBench(t, device.StartAsGPU)
	b.tracing.Inexact = true
	return b
}

func TestTolerantTraceHidesNoCheat(t *testing.T) {
	cutAtStart := func(c *check.Claim) { c.Trace = record.Trace{Cut: true, Tolerant: true} }
	hide := func(c *check.Claim) { c.Trace.Tolerant = false }
	for name, tc := range map[string]struct {
		device meshtest.Cheat
		forge  func(*check.Claim)
		mode   record.CheckMode
		want   record.CheckResult
	}{
		"no work after the last sample": {device: skipAfter(50), want: record.CheckSuspect},
		"the trace is cut but not full": {device: skipAfter(0), forge: cutAtStart, want: record.CheckFailed},
		"the manifest says exact":       {device: meshtest.Call.Honest, forge: hide, want: record.CheckFailed},
		"a rounding error":              {device: offBy(0x1p-20), want: record.CheckClose},
		"an error of one percent":       {device: offBy(0.01), want: record.CheckSuspect},
		"a small error under verify":    {device: offBy(0x1p-20), mode: record.CheckAll, want: record.CheckSuspect},
		"no error under verify":         {device: meshtest.Call.Honest, mode: record.CheckAll, want: record.CheckClose},
	} {
		b := inexactBench(t, tc.device)
		b.forge, b.mode = tc.forge, tc.mode
		p, _ := meshtest.Adder(10, 10)
		if v := b.judge(t.Context(), b.body(p), nil); v.Result != tc.want {
			t.Errorf("%s: %+v, want %v", name, v, tc.want)
		}
	}
}

// One wrong report differs in fewer integers than rounding may change, but it raises the bill.
func TestTolerantTraceHidesNoInflatedFuel(t *testing.T) {
	const launches = 2
	for cheated := range launches + 1 {
		seen := 0
		b := inexactBench(t, meshtest.Cheat(meshtest.InflateFuel).When(func(c meshtest.Call) bool {
			if meshtest.IsCountdown(c) {
				seen++
			}
			return meshtest.IsCountdown(c) && seen == cheated
		}))
		b.features = record.FeatureOwnKernels | record.FeatureArrayKernels
		p, _ := meshtest.Countdown(launches + 1)
		want := record.CheckSuspect
		if cheated == 0 {
			want = record.CheckClose
		}
		if v := b.judge(t.Context(), b.body(p), nil); v.Result != want || seen < cheated {
			t.Errorf("launch %d of %d is inflated: %+v, want %v", cheated, seen, v, want)
		}
	}
}

func TestExactJobHasToleranceOnlyForInexactKernels(t *testing.T) {
	for op, want := range map[kernel.Op]record.CheckResult{
		kernel.Gemm: record.CheckFailed, kernel.GemmFast: record.CheckClose,
	} {
		b := inexactBench(t, rounding(1))
		b.features = record.ExactFeatures
		p := randomProgram(rand.New(rand.NewPCG(3, 3)), op)
		if v := b.judge(t.Context(), b.body(p), nil); v.Result != want {
			t.Errorf("%s: %+v, want %v", kernel.Find(op).Name, v, want)
		}
	}
}

// A trace has no room for a read above trace.MaxData, which is not the provider's fault.
func TestOversizedReadIsSkipped(t *testing.T) {
	b := inexactBench(t, meshtest.Call.Honest)
	if v := b.judge(t.Context(), record.Body{Module: b.put([]byte(readsTooMuch))}, nil); v.Result != record.CheckSkipped {
		t.Errorf("%+v", v)
	}
}

// readsTooMuch is a module that calls alloc(65 MiB), submit(0, 0) and read(1, 0, 0, 65 MiB).
const readsTooMuch = "\x00asm\x01\x00\x00\x00" +
	"\x01\x17\x04\x60\x00\x00\x60\x01\x7e\x01\x7f\x60\x02\x7f\x7f\x01\x7e\x60\x04\x7f\x7e\x7f\x7f\x01\x7f" + // types
	"\x02\x3d\x03\x0bmesh_gpu_v1\x05alloc\x00\x01\x0bmesh_gpu_v1\x06submit\x00\x02\x0bmesh_gpu_v1\x04read\x00\x03" +
	"\x03\x02\x01\x00\x05\x04\x01\x00\x90\x08\x07\x13\x02\x06_start\x00\x03\x06memory\x02\x00" +
	"\x0a\x21\x01\x1f\x00\x42\x80\x80\xc0\x20\x10\x00\x1a\x41\x00\x41\x00\x10\x01\x1a" + // code
	"\x41\x01\x42\x00\x41\x00\x41\x80\x80\xc0\x20\x10\x02\x1a\x0b"

// The iteration X = sin(X·W) amplifies a rounding error until two devices have nothing in common.
func TestChaoticTaskIsNotSuspect(t *testing.T) {
	p := randomProgram(rand.New(rand.NewPCG(5, 5)), kernel.Gemm)
	at := func(i uint64) kernel.Operand { return kernel.Operand{Buffer: 1, Offset: 1024 * i} }
	sin := kernel.Command{Op: kernel.Unary, Dst: at(0), A: at(2), M: 16, N: 16}
	sin.Params[0] = kernel.Sin
	matmul := kernel.Command{Op: kernel.GemmFast, Dst: at(2), A: at(0), B: at(1), M: 16, N: 16, K: 16}
	p.List = slices.Repeat([]kernel.Command{matmul, sin}, 50)
	b := newBench(t, rounding(1).StartAsGPU)
	for _, b.mode = range []record.CheckMode{record.CheckSample, record.CheckAll} {
		if v := b.judge(t.Context(), b.body(p), nil); v.Result != record.CheckClose {
			t.Errorf("%v: %+v", b.mode, v)
		}
	}
}

func TestInterruptedInexactRunsPass(t *testing.T) {
	var cancel context.CancelFunc
	var after int
	b := inexactBench(t, func(c meshtest.Call) error {
		if c.Index == after {
			cancel()
		}
		return c.Honest()
	})
	p, _ := meshtest.Adder(1<<20, 3)
	for after = 1; after <= 20; after++ {
		var ctx context.Context
		ctx, cancel = context.WithCancel(t.Context())
		if v := b.judge(ctx, b.body(p), nil); !v.Result.Accepts() {
			t.Errorf("cancelled at call %d: %+v", after, v)
		}
		cancel()
	}
}
