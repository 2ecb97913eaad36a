package tensor

import (
	"math"
	"slices"
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

func TestSplitDividesCommandsThatExceedTheLimits(t *testing.T) {
	at := func(b kernel.Buffer, t kernel.DType) kernel.Operand { return kernel.Operand{Buffer: b, Type: t} }
	var r Recorder
	x, y := New(1, 64, 8192), New(2, 64, 128256)
	r.RMSNorm(x, x, Tensor{}, 0)
	r.MatMul(y, x, Tensor{at(3, kernel.Q6K), 128256, 8192}, MatMulOptions{})
	r.Attention(New(4, 512, 4096), New(5, 512, 4096), New(6, 1<<17, 1024), New(7, 1<<17, 1024), 1<<17-512,
		AttentionOptions{HeadDim: 128, KVHeads: 8})
	before := slices.Clone(r.Commands)
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return math.MaxInt64 }}
	rows := map[kernel.Op]uint32{}
	for _, list := range Split(r.Commands) {
		if _, _, err := checker.List(list, kernel.Reference{}); err != nil {
			t.Error(err)
		}
		for _, c := range list {
			rows[c.Op] += c.M
		}
	}
	if rows[kernel.RMSNorm] != 64 || rows[kernel.GemmGGUF] != 64 || rows[kernel.Attention] != 512 {
		t.Errorf("the lists have the rows %v", rows)
	}
	if !slices.Equal(r.Commands, before) {
		t.Error("Split has changed its argument")
	}
}

// The gradient of a large vocabulary's head is a longer sum than one command takes, even if it has few rows.
func TestSplitDividesALongInt8Sum(t *testing.T) {
	c := int8Product(kernel.Q6K, 0, 128, 256, 151936)
	c.Dst.Buffer, c.A.Buffer, c.B.Buffer = 1, 2, 3
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return math.MaxInt64 }}
	lists, cost := SplitWithCost([]kernel.Command{c})
	_, _, err := checker.List(slices.Concat(lists...), kernel.Reference{})
	if err != nil || cost.FLOP != 2*128*256*151936 {
		t.Errorf("the parts have %d FLOP: %v", cost.FLOP, err)
	}
}

func TestPartsGiveTheBitsOfTheWhole(t *testing.T) {
	device := cpu.New(0)
	defer device.Close()
	biased := func(c kernel.Command) kernel.Command {
		c.C = selftest.Present
		return c
	}
	for _, c := range []kernel.Command{
		biased(int8Product(kernel.BF16, kernel.TransB, 3, 5, 1056)), int8Product(kernel.Q6K, 0, 3, 768, 5),
		biased(int8Product(kernel.F32, kernel.TransB, 3, 515, 70)), int8Product(kernel.MXFP4, 0, 3, 96, 700),
		int8Product(kernel.F32, kernel.TransA|kernel.AddTo, 515, 3, 70), int8Product(kernel.F32, 0, 515, 3, 70),
		int8Product(kernel.F32, kernel.TransA, 3, 5, 515),
		{Op: kernel.Gemm, Flags: kernel.TransB, M: 5, N: 7, K: 33, C: selftest.Present},
		{Op: kernel.Gemm, Flags: kernel.TransA, M: 5, N: 7, K: 33},
		{Op: kernel.Gemm, M: 2, N: 7, K: 3, L: 3, Params: [10]uint32{kernel.GemmBatchA: 6, kernel.GemmBatchB: 21}},
		selftest.LinearBack(kernel.Q80, 0, 3, 32, 1000),
		{Op: kernel.Attention, M: 5, N: 2, K: 16, L: 1, Params: [10]uint32{kernel.AttentionRows: 9}},
		{Op: kernel.GemmQ8, M: 3, N: 7, K: 64},
		selftest.Linear(kernel.F16, 0, 7, 9, 64), selftest.Linear(kernel.F16, 0, 3, 9, 64),
		selftest.Linear(kernel.Q4K, kernel.Chain, 3, 9, 256), selftest.Grouped(kernel.Q80, 9, 4, 64),
		selftest.Attention(kernel.Attention, 5, 4, 2, 16, 40), selftest.Attention(kernel.AttentionPaged, 5, 4, 2, 16, 40),
		selftest.PackedAttention(kernel.F16, 5, 4, 2, 32, 386),
	} {
		whole := selftest.NewCase("whole", selftest.Ordinary, c)
		want, err := whole.Run(device)
		if err != nil {
			t.Fatal(err)
		}
		got, err := whole.Run(dividing{device})
		if err != nil || selftest.Compare(got, want, 0) != nil {
			t.Errorf("%s: the parts differ from the whole: %v", selftest.Describe(c), err)
		}
	}
}

// A dividing device runs a command as its parts for a lower limit, and nothing if it has none.
type dividing struct{ *cpu.Backend }

func (d dividing) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	c := cmds[0]
	parts := divide(c, uint64(c.M)*uint64(c.N)*uint64(c.K))
	if len(parts) < 2 {
		return nil
	}
	return d.Backend.Launch(stop, parts)
}

// int8Product returns a product without its guard, which would balance each part by its own columns.
func int8Product(t kernel.DType, flags uint16, m, n, k uint32) kernel.Command {
	return selftest.Scaled(kernel.GemmRotated, t, flags|kernel.Unguarded, m, n, k)
}
