package offload_test

import (
	"errors"
	"testing"
	"time"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/kernel"
)

// A fakeGPU computes on the CPU, and then lets a test spoil the results.
type fakeGPU struct {
	*cpu.Backend
	runner          offload.Runner
	spoil           func(c *kernel.Command)
	compiled, freed int
}

func newFakeGPU(t *testing.T) *fakeGPU {
	g := &fakeGPU{Backend: cpu.New(0), spoil: func(*kernel.Command) {}}
	t.Cleanup(func() { g.Close() })
	g.runner.Memory = g.Backend
	g.runner.Compile = func(*ir.Program) (offload.Compiled, error) {
		g.compiled++
		return fakeKernel{g}, nil
	}
	return g
}

func (g *fakeGPU) Launch(_ <-chan struct{}, cmds []kernel.Command) error {
	_, err := g.runner.Run(cmds)
	return err
}

type fakeKernel struct{ gpu *fakeGPU }

func (k fakeKernel) Launch(_ *operand.Call, cmds []kernel.Command) (time.Duration, error) {
	defer k.gpu.spoil(&cmds[len(cmds)-1])
	return 0, k.gpu.Backend.Launch(nil, cmds)
}

func (k fakeKernel) Release() { k.gpu.freed++ }

func TestRightCompilerPassesEverySpotCheck(t *testing.T) {
	g := newFakeGPU(t)
	for seed := range uint64(300) {
		c := trial.GenerateLaunch(seed, true)
		if seed%4 == 0 {
			c = trial.GenerateWild(seed)
		}
		if _, err := c.Run(g); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	if g.freed == 0 {
		t.Error("the cache has kept every kernel")
	}
	g.runner.Clear()
	if g.freed != g.compiled {
		t.Errorf("%d of %d kernels were released", g.freed, g.compiled)
	}
}

func TestWrongCompilerIsFound(t *testing.T) {
	c := trial.EveryInstruction()[0]
	c.Fuel = 1 << 13
	for name, part := range map[string]func(*kernel.Command) (kernel.Operand, int){
		"rows":   func(c *kernel.Command) (kernel.Operand, int) { return c.Dst, int(4 * c.M * c.N) },
		"report": func(c *kernel.Command) (kernel.Operand, int) { return c.C, kernel.ReportSize },
	} {
		g := newFakeGPU(t)
		g.spoil = func(c *kernel.Command) {
			o, size := part(c)
			g.Write(o.Buffer, o.Offset, make([]byte, size))
		}
		if _, err := c.Run(g); !errors.Is(err, offload.ErrCompiler) {
			t.Errorf("with wrong %s: %v", name, err)
		}
	}
}

func TestOnlyKernelsReachTheCompilerAndOnlyOnce(t *testing.T) {
	g, c := newFakeGPU(t), trial.Generate(0)
	lacking, text := c, c
	lacking.Arguments, text.Code = nil, []byte("kernel void k() {}")
	for _, c := range []trial.Case{c, c, lacking, text} {
		got, err := c.Run(g)
		if difference := got.Compare(c.Interpret()); err != nil || difference != "" {
			t.Errorf("%s, %v", difference, err)
		}
	}
	if g.compiled != 1 {
		t.Errorf("the compiler has run %d times", g.compiled)
	}
}
