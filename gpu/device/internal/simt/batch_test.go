package simt

import (
	"bytes"
	"math"
	"slices"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// plan returns the kernels, the launches and the table for commands whose buffers lie 2^32 bytes apart.
func plan(t *testing.T, flat bool, cmds []kernel.Command) (names []string, launches []Launch, table []byte) {
	t.Helper()
	return planWith(t, flat, cmds, func(p *Plan) {
		for i := range cmds {
			p.Add(&cmds[i], locate(&cmds[i]))
		}
	})
}

func locate(c *kernel.Command) (at [4]uint64) {
	for i, o := range operands(c) {
		at[i] = uint64(o.Buffer)<<32 + o.Offset
	}
	return at
}

// planWith is like plan, but the callback adds the commands.
func planWith(
	t *testing.T, flat bool, cmds []kernel.Command, add func(*Plan),
) (names []string, _ []Launch, table []byte) {
	t.Helper()
	all := []string{""} // A kernel's handle is not zero.
	p := Plan{GroupSize: LargeGroup, FlatMemory: flat, Fast: map[string]bool{}}
	p.Function = func(name string) (uint64, error) {
		if !slices.Contains(all, name) {
			all = append(all, name)
		}
		return uint64(slices.Index(all, name)), nil
	}
	for _, name := range FastNames() {
		p.Fast[name] = true
	}
	for i := range cmds {
		if _, err := kernel.Check(&cmds[i], func(kernel.Buffer) uint64 { return 1 << 32 }); err != nil {
			t.Fatal(err)
		}
	}
	add(&p)
	table, _ = p.Finish(keptScratch)
	for _, l := range p.Launches {
		names = append(names, all[l.Function])
	}
	return names, p.Launches, table
}

func operand(b kernel.Buffer, t kernel.DType, words uint32) kernel.Operand {
	return kernel.Operand{Buffer: b, Type: t, Offset: 4 * uint64(words)}
}

func rope(b kernel.Buffer, row, position uint32) kernel.Command {
	x := operand(b, kernel.F32, 256*row)
	return kernel.Command{Op: kernel.RoPE, M: 1, N: 4, K: 64, Dst: x, A: x, B: operand(9, kernel.F32, 0),
		Params: [10]uint32{position}}
}

// step returns the commands that a decode step repeats for each sequence, and the matmul after them.
func step(sequences, position uint32) (cmds []kernel.Command) {
	for _, b := range []kernel.Buffer{1, 2} {
		for i := range sequences {
			cmds = append(cmds, rope(b, i, position+i))
		}
	}
	for i := range sequences {
		page := 2 * 16 * 256 * (i*37%64 + 64*((position+i)/16%2))
		cmds = append(cmds, kernel.Command{Op: kernel.KVAppend, M: 1, N: 256, K: 16, Dst: operand(4, kernel.F32, page),
			A: operand(2, kernel.F32, 256*i), B: operand(3, kernel.F32, 256*i), C: operand(4, kernel.F32, page+16*256),
			Params: [10]uint32{(position + i) % 16}})
	}
	for i := range sequences {
		c := selftest.Attention(kernel.AttentionPaged, 1, 4, 4, 64, position+i+1)
		c.Dst, c.A, c.B = operand(5, kernel.F32, 256*i), operand(1, kernel.F32, 256*i), operand(4, kernel.F32, 0)
		c.C, c.Params[5] = operand(6, kernel.I32, 100*i), 128
		cmds = append(cmds, c)
	}
	cmds = append(cmds, kernel.Command{Op: kernel.GemmGGUF, Flags: kernel.Chain, M: sequences, N: 1000, K: 256,
		Dst: operand(7, kernel.F32, 0), A: operand(5, kernel.F32, 0), B: operand(8, kernel.Q4K, 0)})
	for i := range sequences {
		cmds = append(cmds, kernel.Command{Op: kernel.Sample, M: 1, N: 1000, Dst: operand(10, kernel.I32, i),
			A:      operand(7, kernel.F32, 1000*i),
			Params: [10]uint32{i, 0, position, 0, math.Float32bits(float32(i % 2)), math.Float32bits(0.9)}})
	}
	return cmds
}

func TestAStepHasTheSameKernelsForAnyNumberOfSequences(t *testing.T) {
	for sequences, matmul := range map[uint32]string{1: "gemv__Q4_K", 16: "mma_batch__Q4_K", 64: "mma_prefill__Q4_K"} {
		want := []string{"rope", "kv_append", "attention_tiled", "attention_tiled_softmax", "attention_tiled_values",
			"attention_tiled_result", matmul, "sample_select", "sample"}
		if got, _, _ := plan(t, true, step(sequences, 300)); !slices.Equal(got, want) {
			t.Errorf("%d sequences: got %v, want %v", sequences, got, want)
		}
	}
}

func TestPositionsAndSeedsChangeOnlyTheTable(t *testing.T) {
	_, before, tableBefore := plan(t, true, step(16, 300))
	_, after, tableAfter := plan(t, true, step(16, 333))
	if !slices.Equal(before, after) || bytes.Equal(tableBefore, tableAfter) {
		t.Errorf("the launches have changed, or the table has not:\n%v\n%v", before, after)
	}
}

func TestOnlyIndependentCommandsShareALaunch(t *testing.T) {
	with := func(c kernel.Command, dst, a uint32) kernel.Command {
		c.Dst.Offset, c.A.Offset = 4*256*uint64(dst), 4*256*uint64(a)
		return c
	}
	c := rope(1, 0, 0)
	for name, tc := range map[string]struct {
		cmds     []kernel.Command
		flat     bool
		launches int
	}{
		"adjacent rows":                    {[]kernel.Command{with(c, 0, 0), with(c, 1, 1)}, false, 1},
		"a shared input":                   {[]kernel.Command{with(c, 1, 0), with(c, 2, 0)}, false, 1},
		"a row between two others":         {[]kernel.Command{with(c, 0, 0), with(c, 2, 2), with(c, 1, 1)}, false, 1},
		"a read after a write":             {[]kernel.Command{with(c, 1, 0), with(c, 5, 6), with(c, 2, 1)}, false, 2},
		"a write after a read":             {[]kernel.Command{with(c, 1, 0), with(c, 0, 2)}, false, 2},
		"two writes":                       {[]kernel.Command{with(c, 1, 0), with(c, 1, 2)}, false, 2},
		"two buffers":                      {[]kernel.Command{c, rope(2, 0, 0)}, false, 2},
		"two buffers in one address space": {[]kernel.Command{c, rope(2, 0, 0)}, true, 1},
	} {
		if got, _, _ := plan(t, tc.flat, tc.cmds); len(got) != tc.launches {
			t.Errorf("%s: got %v, want %d launches", name, got, tc.launches)
		}
	}
}

func TestAttentionQuantizesOnlyTheWholeInputOfAMatmul(t *testing.T) {
	cmds := step(4, 300)
	missing := slices.Delete(cmds, 13, 14) // The second sequence's row of the input is not a result of the batch.
	if got, _, _ := plan(t, true, missing); !slices.Contains(got, "gemm_gguf_quantize") {
		t.Errorf("got %v", got)
	}
}

func TestABatchNumbersItsWorkGroupsIn32Bits(t *testing.T) {
	p := Plan{GroupSize: LargeGroup, FlatMemory: true, Function: func(string) (uint64, error) { return 1, nil }}
	for i := range kernel.Buffer(16) {
		c := kernel.Command{Op: kernel.Reduce, M: 1 << 28, N: 1, K: 1, Params: [10]uint32{kernel.ReduceSum}}
		c.A.Buffer, c.Dst.Buffer = 1, 2+i
		p.Add(&c, locate(&c))
	}
	if len(p.batches) != 3 {
		t.Errorf("2^32 work-groups form %d batches, want 3", len(p.batches))
	}
}
