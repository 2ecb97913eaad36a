package offload_test

import (
	"errors"
	"slices"
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/kernel"
)

func newTenantsGPU(t *testing.T, blamed ...string) *fakeGPU {
	g := newFakeGPU(t)
	g.runner.UseFallbacks(func() offload.Host { return cpu.New(0) }, blamed)
	return g
}

// mustBeRight runs a case, and returns the levels of optimization of the launches that it has needed.
func (g *fakeGPU) mustBeRight(t *testing.T, c trial.Case) (launches []bool) {
	t.Helper()
	g.launches = nil
	got, err := c.Run(g)
	if err != nil {
		t.Fatal(err)
	}
	if difference := got.Compare(c.Interpret()); difference != "" {
		t.Fatal(difference)
	}
	return g.launches
}

// flipLast changes one bit in the last word of a range.
func (g *fakeGPU) flipLast(r operand.Range) {
	word := make([]byte, 4)
	g.Read(r.Buffer, r.Offset+r.Size-4, word)
	word[0] ^= 1
	g.Write(r.Buffer, r.Offset+r.Size-4, word)
}

// numbering returns a kernel that stores each item's number.
func numbering(items, fuel uint32) trial.Case {
	f := &trial.Function{Params: []ir.Type{ir.I32, ir.I32, ir.I32, ir.I32}}
	f.Op(trial.LocalGet, 1).Op(trial.LocalGet, 0).Store(ir.I32, 0)
	code := (&trial.Module{Functions: []*trial.Function{f}}).Encode()
	return trial.Case{Code: code, Inputs: make([]byte, 4), Second: make([]byte, 4), Items: items, RowSize: 4, Fuel: fuel}
}

func TestRightCompilerIsNeverBlamedAndTheHostAgreesWithIt(t *testing.T) {
	right, crowded := newTenantsGPU(t), newTenantsGPU(t)
	crowded.isCrowded = true
	for seed := range uint64(40) {
		for _, c := range []trial.Case{trial.GenerateWild(seed), trial.GenerateLaunch(seed, true)} {
			right.mustBeRight(t, c)
			if launches := right.mustBeRight(t, c); slices.Contains(launches, false) {
				t.Fatalf("seed %d has lost its optimization", seed)
			}
			if launches := crowded.mustBeRight(t, c); len(launches) > 0 {
				t.Fatalf("seed %d has run on a device without the memory for it", seed)
			}
		}
	}
}

func TestOneWrongBitInAFirstCallIsRepairedAndBlamesOnlyItsKernel(t *testing.T) {
	for name, part := range map[string]func(*operand.Call) operand.Range{
		"rows":  func(c *operand.Call) operand.Range { return c.Rows },
		"cells": func(c *operand.Call) operand.Range { return c.Cells },
		"fuel": func(c *operand.Call) operand.Range {
			return operand.Range{Buffer: c.Report.Buffer, Offset: c.Report.Offset, Size: 20}
		},
	} {
		t.Run(name, func(t *testing.T) {
			g, c := newTenantsGPU(t), numbering(5000, 100)
			g.spoil = func(c *operand.Call) { g.flipLast(part(c)) }
			for _, want := range [][]bool{{true}, {false}, nil} {
				if got := g.mustBeRight(t, c); !slices.Equal(got, want) {
					t.Errorf("the launches were optimized: %v, want %v", got, want)
				}
			}
			if calls := g.runner.HostCalls(); calls != 3 {
				t.Errorf("the runner counts %d results from the CPU, want 3", calls)
			}
			g.spoil = func(*operand.Call) {}
			if got := g.mustBeRight(t, trial.Generate(0)); !slices.Equal(got, []bool{true}) {
				t.Errorf("the launches of another kernel were optimized: %v", got)
			}
		})
	}
}

func TestLateMismatchEndsTheRunAndTheNextAvoidsIt(t *testing.T) {
	large := numbering(4096, 1<<20) // Its limits exceed what the CPU repeats in full.
	var blamed []string
	for range 2 {
		g := newTenantsGPU(t, blamed...)
		g.spoil = func(c *operand.Call) { g.flipLast(c.Rows) }
		_, err := large.Run(g)
		wrong, ok := errors.AsType[*offload.Miscompilation](err)
		if !ok || !slices.Equal(g.launches, []bool{len(blamed) == 0}) {
			t.Fatalf("after %q, the launches were optimized: %v; the error is %v", blamed, g.launches, err)
		}
		blamed = append(blamed, wrong.Blame)
	}
	if launches := newTenantsGPU(t, blamed...).mustBeRight(t, large); len(launches) > 0 {
		t.Error("a kernel that is wrong at both levels has run on the device")
	}
}

func TestMismatchAfterSampledCallsIsNotRepaired(t *testing.T) {
	g := newTenantsGPU(t)
	g.mustBeRight(t, numbering(4096, 1<<20))
	g.spoil = func(c *operand.Call) { g.flipLast(c.Cells) }
	if _, err := numbering(10, 100).Run(g); !errors.Is(err, offload.ErrCompiler) {
		t.Errorf("got %v, although the first call may have been wrong too", err)
	}
}

func TestFalseFaultIsNotBlamedOnTheTenant(t *testing.T) {
	for _, item := range []uint32{77, 1 << 20} {
		g := newTenantsGPU(t)
		g.spoil = func(c *operand.Call) {
			var planted ir.Report
			planted.AddFault(item, ir.FaultAt(ir.OutOfFuel, 1))
			report := make(operand.Report, c.Report.Size)
			g.Read(c.Report.Buffer, c.Report.Offset, report)
			report.Finish(planted)
			g.Write(c.Report.Buffer, c.Report.Offset, report)
		}
		if _, err := numbering(4096, 1<<20).Run(g); !errors.Is(err, offload.ErrCompiler) {
			t.Errorf("a false fault of item %d gives %v", item, err)
		}
	}
}

func TestFailureToCompileCostsOnlyALevel(t *testing.T) {
	for failures, want := range [][]bool{{true}, {false}, nil} {
		g := newTenantsGPU(t)
		g.failures = failures
		if got := g.mustBeRight(t, numbering(10, 100)); !slices.Equal(got, want) {
			t.Errorf("after %d failures, the launches were optimized: %v", failures, got)
		}
	}
	tested := newFakeGPU(t)
	tested.failures = 1
	if _, err := numbering(10, 100).Run(tested); !errors.Is(err, offload.ErrCompiler) {
		t.Errorf("a test of the compiler gets %v", err)
	}
}

func TestLongItemsAvoidAWatchdog(t *testing.T) {
	for _, tc := range []struct {
		hasWatchdog bool
		fuel        uint32
		launches    int
	}{{true, 1 << 24, 1}, {true, 1<<24 + 1, 0}, {false, kernel.MaxItemFuel, 1}} {
		g := newTenantsGPU(t)
		g.runner.HasWatchdog = tc.hasWatchdog
		if got := g.mustBeRight(t, numbering(3, tc.fuel)); len(got) != tc.launches {
			t.Errorf("%+v has %d launches", tc, len(got))
		}
	}
}

func TestOperandsBeyondTheHostsLimitStayOnTheDevice(t *testing.T) {
	c := numbering(1, 1<<28)
	launch := kernel.Command{Op: kernel.Launch, M: 1, N: 1, L: uint32(len(c.Code)), Params: [10]uint32{0, c.Fuel}}
	launch.AddArgument(kernel.NextInput)
	launch.AddArgument(kernel.AlwaysZero)
	for failures, want := range map[int]error{0: nil, 2: offload.ErrCompiler} {
		g := newTenantsGPU(t)
		g.failures, g.runner.HasWatchdog = failures, true
		b, err := g.Alloc(4096 + offload.MaxHostBytes) // Its pages are never touched.
		if err != nil {
			t.Fatal(err)
		}
		at := func(offset uint64) kernel.Operand { return kernel.Operand{Buffer: b, Type: kernel.I32, Offset: offset} }
		launch.Dst, launch.C, launch.B = at(0), at(64), at(128)
		g.Write(b, launch.B.Offset, c.Code)
		err = g.Launch(nil, []kernel.Command{{Op: kernel.Arguments, A: at(4096), M: offload.MaxHostBytes}, launch})
		if !errors.Is(err, want) || (len(g.launches) == 1) != (want == nil) {
			t.Errorf("after %d failures: %v, with %d launches", failures, err, len(g.launches))
		}
	}
}
