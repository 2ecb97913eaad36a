package tensor

import (
	"math"
	"slices"
	"testing"

	"idlemesh/gpu/cpu"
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

func TestHalvesGiveTheBitsOfTheWhole(t *testing.T) {
	device := cpu.New(0)
	defer device.Close()
	for _, c := range []kernel.Command{
		{Op: kernel.Gemm, Flags: kernel.TransB, M: 5, N: 7, K: 33, C: selftest.Present},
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
		got, err := whole.Run(halving{device})
		if err != nil || selftest.Compare(got, want, 0) != nil {
			t.Errorf("%s: the halves differ from the whole: %v", selftest.Describe(c), err)
		}
	}
}

// A halving device runs a command as its two halves, and nothing if it has none.
type halving struct{ *cpu.Backend }

func (h halving) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	first, second, ok := halve(cmds[0])
	if !ok {
		return nil
	}
	return h.Backend.Launch(stop, []kernel.Command{first, second})
}
