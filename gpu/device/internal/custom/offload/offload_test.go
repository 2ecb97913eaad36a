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
	runner    offload.Runner
	spoil     func(*operand.Call)
	failures  int  // the compilations that are yet to fail
	isCrowded bool // No kernel fits.

	compiled, freed int
	launches        []bool // says whether each was optimized
}

func newFakeGPU(t *testing.T) *fakeGPU {
	g := &fakeGPU{Backend: cpu.New(2 << 30), spoil: func(*operand.Call) {}}
	g.runner = offload.Runner{Memory: g.Backend, Compile: g.compile, Compiler: new(offload.CompilerUse), Optimizes: true}
	t.Cleanup(func() {
		g.runner.Clear()
		g.Close()
	})
	return g
}

func (g *fakeGPU) compile(_ *ir.Program, optimize bool) (offload.Compiled, error) {
	if g.failures > 0 {
		g.failures--
		return nil, offload.ErrCompiler
	}
	g.compiled++
	return fakeKernel{g, optimize}, nil
}

func (g *fakeGPU) Launch(_ <-chan struct{}, cmds []kernel.Command) error {
	_, err := g.runner.Run(cmds)
	return err
}

type fakeKernel struct {
	gpu         *fakeGPU
	isOptimized bool
}

func (k fakeKernel) Launch(c *operand.Call, cmds []kernel.Command) (time.Duration, error) {
	g := k.gpu
	g.launches = append(g.launches, k.isOptimized)
	err := g.Backend.Launch(nil, cmds)
	if c.Report.Size == kernel.LaunchReportSize { // A GPU leaves the count of launches to the runner.
		g.Write(c.Report.Buffer, c.Report.Offset+c.Report.Size-8, make([]byte, 8))
	}
	g.spoil(c)
	return 0, err
}

func (k fakeKernel) Fits() bool { return !k.gpu.isCrowded }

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
	for name, part := range map[string]func(*operand.Call) operand.Range{
		"rows":   func(c *operand.Call) operand.Range { return c.Rows },
		"report": func(c *operand.Call) operand.Range { return c.Report },
	} {
		g := newFakeGPU(t)
		g.spoil = func(c *operand.Call) {
			r := part(c)
			g.Write(r.Buffer, r.Offset, make([]byte, r.Size))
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
