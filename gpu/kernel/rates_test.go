package kernel_test

import (
	"testing"

	"idlemesh/gpu/kernel"
)

// The reference GPU of a new mesh, under three versions of the kernel table.
var (
	version5 = kernel.Reference{FLOPS: 20e12, Bandwidth: 500e9}
	version6 = kernel.Reference{FLOPS: 20e12, Bandwidth: 500e9, Kernels: 6}
	version7 = kernel.Reference{FLOPS: 20e12, Bandwidth: 500e9, Kernels: 7}
)

// A rated is a command with the FLOP/s that docs/internals/gpu-kernels.md estimates for its kernel on an RTX 4090.
type rated struct {
	kernel.Command
	flops float64
}

const rtx4090FP32, rtx4090Half, rtx4090Int8, rtx4090Bandwidth = 62.6e12, 165e12, 352e12, 1008e9

// layer returns the main commands of a layer of Llama 3 8B, for some rows of tokens at the end of 512 positions.
func layer(rows uint32, matmuls func(n, k uint32) []rated) (all []rated) {
	for _, shape := range [][2]uint32{{6144, 4096}, {4096, 4096}, {14336, 4096}, {14336, 4096}, {4096, 14336}} {
		all = append(all, matmuls(shape[0], shape[1])...)
	}
	norm := rated{kernel.Command{Op: kernel.RMSNorm, M: rows, N: 4096}, rtx4090FP32}
	return append(all, norm, norm, rated{kernel.Command{Op: kernel.SwiGLU, M: rows, N: 14336}, rtx4090FP32},
		rated{kernel.Command{Op: kernel.Attention, Flags: kernel.Causal, M: rows, N: 32, K: 128, L: 8,
			Params: [10]uint32{512 - rows, 512}}, rtx4090FP32})
}

func quantized(rows, n, k uint32) kernel.Command {
	return kernel.Command{Op: kernel.GemmGGUF, Flags: kernel.Chain, M: rows, N: n, K: k,
		B: kernel.Operand{Type: kernel.Q4K}}
}

func inference(rows uint32) []rated {
	return layer(rows, func(n, k uint32) []rated { return []rated{{quantized(rows, n, k), rtx4090Int8}} })
}

// training has a forward matmul and two backward ones for each weight matrix.
func training(op kernel.Op, flops float64) []rated {
	return layer(512, func(n, k uint32) []rated {
		return []rated{{kernel.Command{Op: op, M: 512, N: n, K: k}, flops},
			{kernel.Command{Op: op, M: 512, N: k, K: n}, flops}, {kernel.Command{Op: op, M: n, N: k, K: 512}, flops}}
	})
}

// rotated returns an int8 matmul. Its rate includes the time to read both operands, which are quantized first.
func rotated(m, n, k uint32, t kernel.DType) rated {
	const tensorCores = 660e12
	flop, read := 2*float64(m)*float64(n)*float64(k), 4*m*k+4*n*k
	if t != kernel.F32 {
		read = 4*m*k + uint32(t.Format().Size(int(n*k)))
	}
	c := kernel.Command{Op: kernel.GemmRotated, M: m, N: n, K: k, B: kernel.Operand{Type: t}}
	return rated{c, flop / (flop/tensorCores + float64(read)/rtx4090Bandwidth)}
}

// busyHour returns the hours of work that an RTX 4090 is metered for an hour of the commands.
func busyHour(t *testing.T, ref kernel.Reference, cmds []rated) float64 {
	t.Helper()
	var checker kernel.Checker
	var metered, taken float64
	for _, c := range cmds {
		cost := checker.Cost(&c.Command)
		if cost == (kernel.Cost{}) {
			t.Fatalf("invalid command %+v", c)
		}
		metered += float64(ref.For(&c.Command).Picoseconds(cost)) / 1e12
		taken += max(float64(cost.FLOP)/c.flops, float64(cost.Bytes)/rtx4090Bandwidth)
	}
	return metered / taken
}

func TestBusyHourCostsTheSameWithinAFactorOfTwo(t *testing.T) {
	decoding := busyHour(t, version7, inference(1))
	least, most := decoding, decoding
	for name, cmds := range map[string][]rated{
		"decoding": inference(1), "decoding 16 rows": inference(16), "prefill": inference(512),
		"training": training(kernel.Gemm, rtx4090FP32), "training in fp16": training(kernel.GemmF16, rtx4090Half),
		"LoRA": layer(512, func(n, k uint32) []rated {
			back := kernel.Command{Op: kernel.GemmGGUFBack, M: 512, N: k, K: n, B: kernel.Operand{Type: kernel.Q4K}}
			return []rated{{quantized(512, n, k), rtx4090Int8}, {back, rtx4090FP32}}
		}),
		"training in int8": layer(512, func(n, k uint32) []rated {
			return []rated{rotated(512, n, k, kernel.F32), rotated(512, k, n, kernel.F32), rotated(n, k, 512, kernel.F32)}
		}),
		"LoRA in int8": layer(512, func(n, k uint32) []rated {
			return []rated{{quantized(512, n, k), rtx4090Int8}, rotated(512, k, n, kernel.Q4K)}
		}),
		"the largest int8 matmul": {rotated(2048, 4096, 4096, kernel.Q80)},
	} {
		hours := busyHour(t, version7, cmds)
		least, most = min(least, hours), max(most, hours)
		t.Logf("%s: %.2f hours of work, and %.2f in version 5", name, hours, busyHour(t, version5, cmds))
	}
	if most > 2*least {
		t.Errorf("a busy hour is between %.2f and %.2f hours of work", least, most)
	}
}

func TestOnlyTensorCoreKernelsOfVersion6GetTheirRate(t *testing.T) {
	attention := kernel.Command{Op: kernel.AttentionF16, M: 16, N: 32, K: 128, L: 8}
	with := func(c kernel.Command, change func(*kernel.Command)) kernel.Command { change(&c); return c }
	for name, tc := range map[string]struct {
		cmd     kernel.Command
		speedup uint64
	}{
		"quantized weights": {quantized(64, 64, 256), 8},
		"summed in lanes":   {with(quantized(64, 64, 256), func(c *kernel.Command) { c.Flags = kernel.Lanes }), 1},
		"16-bit weights":    {with(quantized(64, 64, 256), func(c *kernel.Command) { c.B.Type = kernel.F16 }), 1},
		"experts":           {kernel.Command{Op: kernel.GemmGrouped, B: kernel.Operand{Type: kernel.Q4K}}, 8},
		"gemm":              {kernel.Command{Op: kernel.Gemm}, 1},
		"gemm_f16":          {kernel.Command{Op: kernel.GemmF16}, 4},
		"attention_f16":     {attention, 4},
		"few queries":       {with(attention, func(c *kernel.Command) { c.M = 15 }), 1},
		"a soft cap":        {with(attention, func(c *kernel.Command) { c.Params[4] = 1 }), 1},
	} {
		if got := version6.For(&tc.cmd).FLOPS; got != tc.speedup*version6.FLOPS || version5.For(&tc.cmd) != version5 {
			t.Errorf("%s: %d FLOP/s in version 6, and %+v in version 5", name, got, version5.For(&tc.cmd))
		}
	}
}

func TestIntegerMatmulsGetTheRateOfTensorCoresFromVersion7(t *testing.T) {
	for _, op := range []kernel.Op{kernel.GemmRotated, kernel.GemmAffine, kernel.GemmI8} {
		c := kernel.Command{Op: op}
		if got := version7.For(&c).FLOPS; got != 8*version7.FLOPS || version6.For(&c) != version6 {
			t.Errorf("%s: %d FLOP/s in version 7, and %+v in version 6", kernel.Find(op).Name, got, version6.For(&c))
		}
	}
}

func TestListMetersEqualCostsAtTheirOwnRates(t *testing.T) {
	single := kernel.Command{Op: kernel.Gemm, M: 2000, N: 2000, K: 2000,
		Dst: kernel.Operand{Buffer: 1}, A: kernel.Operand{Buffer: 2}, B: kernel.Operand{Buffer: 2}}
	half := single
	half.Op = kernel.GemmF16
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return 1 << 30 }}
	for ref, want := range map[kernel.Reference]uint64{version5: 1600e6, version6: 1000e6} {
		if _, picos, err := checker.List([]kernel.Command{single, half}, ref); picos != want || err != nil {
			t.Errorf("version %d: %d ps, %v; want %d", ref.Kernels, picos, err, want)
		}
	}
}

func TestListHoldsFourTimesTheFLOPInInt8(t *testing.T) {
	c := rotated(2048, 4096, 4096, kernel.F32).Command
	c.Dst.Buffer, c.A.Buffer, c.B.Buffer = 1, 2, 3
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return 1 << 30 }}
	list := []kernel.Command{c, c, c, c, c}
	if cost, _, err := checker.List(list[:4], version7); err != nil || cost.FLOP != 4*kernel.MaxFLOP {
		t.Errorf("four products cost %d FLOP: %v", cost.FLOP, err)
	}
	if _, _, err := checker.List(list, version7); err == nil {
		t.Error("a list of five products was accepted")
	}
}
