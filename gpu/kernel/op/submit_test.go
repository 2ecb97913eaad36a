package op_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/kernel/op"
)

// A fakeDevice records the valid lists that it gets.
type fakeDevice struct {
	maxRows  uint32 // if not zero, a matmul with more rows in its batch counts as too expensive
	accepted []kernel.Command
}

func (d *fakeDevice) Submit(cmds []kernel.Command) (kernel.Event, error) {
	if err := check(cmds...); err != nil {
		return 0, err
	}
	if d.maxRows > 0 && cmds[0].M*max(cmds[0].L, 1) > d.maxRows {
		return 0, errors.New("submit it in parts")
	}
	d.accepted = append(d.accepted, cmds...)
	return kernel.Event(len(d.accepted)), nil
}

func TestSubmitAllKeepsToTheLimits(t *testing.T) {
	const n = 4096
	cmds := []kernel.Command{op.Gemm{Dst: op.At(1), A: op.At(2), B: op.At(3), M: n, N: n, K: n}.Command()}
	for i := range 2 * kernel.MaxCommands {
		cmds = append(cmds, op.Fill{Dst: op.At(1), Rows: 1, Cols: 1, Value: float64(i)}.Command())
	}
	var device fakeDevice
	event, err := op.SubmitAll(&device, cmds...)
	if err != nil || int(event) != len(cmds)+1 || !slices.Equal(device.accepted[2:], cmds[1:]) {
		t.Errorf("%d commands became %d: %v", len(cmds), event, err)
	}
	indivisible := op.GemmI8{Dst: op.At(1), A: op.At(2), B: op.At(3), M: n, N: n, K: n}.Command()
	for _, refused := range [][]kernel.Command{nil, {{}}, {indivisible}} {
		if _, err := op.SubmitAll(&device, refused...); !errors.Is(err, kernel.ErrCommand) {
			t.Errorf("%+v: got %v, want a refusal", refused, err)
		}
	}
}

func TestDividedGemmKeepsItsBits(t *testing.T) {
	const elements = 2048
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	backend := cpu.New(1 << 24)
	defer backend.Close()
	var buffers [4]kernel.Buffer
	var setup []kernel.Command
	for i := range buffers {
		b, err := backend.Alloc(4 * elements)
		must(err)
		buffers[i] = b
		random := op.Random{Dst: op.At(b), Rows: 1, Cols: elements, Distribution: op.RandomNormal, Seed: uint64(i)}
		setup = append(setup, random.Command())
	}
	halves := kernel.Operand{Buffer: buffers[3], Type: kernel.BF16}
	setup = append(setup, op.Cast{Dst: halves, X: op.At(buffers[1]), Rows: 1, Cols: elements}.Command())
	run := func(cmds ...kernel.Command) []byte {
		result := make([]byte, 4*elements)
		must(backend.Launch(nil, slices.Concat(setup, cmds)))
		must(backend.Read(buffers[0], 0, result))
		return result
	}
	for _, g := range []op.Gemm{
		{M: 11, Bias: op.At(buffers[2]), Activation: op.ActivationGELU},
		{M: 11, TransA: true, Beta: 2},
		{M: 11, TransB: true, LeadA: 13, LeadDst: 9},
		{M: 7, Batch: 7, TransA: true, BatchStrideA: 51, BatchStrideB: 35},
		{M: 2, Batch: 11, BatchStrideA: 15, BroadcastB: true, BatchStrideDst: 21},
	} {
		g.Dst, g.B = op.At(buffers[0]), op.At(buffers[2])
		g.N, g.K = 5, 7
		for _, g.A = range []kernel.Operand{op.At(buffers[1]), halves} {
			device := fakeDevice{maxRows: 4}
			_, err := op.SubmitAll(&device, g.Command())
			must(err)
			if !bytes.Equal(run(device.accepted...), run(g.Command())) {
				t.Errorf("%+v has other bits in %d parts", g, len(device.accepted))
			}
		}
	}
}
