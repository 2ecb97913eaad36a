package selftest_test

import (
	"errors"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

var update = flag.Bool("update", false, "rewrite the golden vectors from the CPU backend")

func TestCPUReproducesTheGoldenVectors(t *testing.T) {
	d := cpu.New(0)
	defer d.Close()
	t.Log(cpu.How())
	if !*update {
		if err := selftest.Verify(d); err != nil {
			t.Error(err)
		}
		return
	}
	var text []byte
	for _, c := range selftest.ExactCommands() {
		line, err := selftest.GoldenLine(d, c)
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, line...)
	}
	if err := os.WriteFile("golden.txt", text, 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestAssemblyKernelsReproduceTheirGoldenVectors(t *testing.T) {
	d := cpu.New(0)
	defer d.Close()
	inputs := []selftest.Values{selftest.Ordinary, selftest.Tiny, selftest.Zeros, selftest.Special}
	if !*update {
		if err := selftest.VerifyCPU(d, inputs...); err != nil || len(d.Rejected()) > 0 {
			t.Errorf("got %v, after rejecting %v", err, d.Rejected())
		}
		return
	}
	// No instruction set passes with outdated vectors, so new ones come from plain Go.
	var text []byte
	for _, c := range selftest.CPUCommands() {
		for _, v := range inputs {
			digest, err := selftest.Digest(d, c, v)
			if err != nil {
				t.Fatal(err)
			}
			text = append(text, digest+" "...)
		}
		text = append(text, selftest.Describe(c)+"\n"...)
	}
	if err := os.WriteFile("golden_cpu.txt", text, 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestEveryExactKernelHasAGoldenVector(t *testing.T) {
	copies := []kernel.Op{kernel.Fill, kernel.Copy, kernel.Transpose, kernel.KVAppend}
	for _, s := range kernel.AllSpecs() {
		has := slices.ContainsFunc(selftest.ExactCommands(), func(c kernel.Command) bool { return c.Op == s.Op })
		if has != (s.Exact && !slices.Contains(copies, s.Op)) {
			t.Errorf("%s: exact is %v, and having a golden vector is %v", s.Name, s.Exact, has)
		}
	}
}

// otherOrder sums quantized matmuls in lanes even if the command asks for a single sum.
type otherOrder struct{ *cpu.Backend }

func (d otherOrder) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	if c := &cmds[0]; c.Op == kernel.GemmGGUF && c.B.Type == kernel.Q4K {
		c.Flags = c.Flags&^kernel.Chain | kernel.Lanes
	}
	return d.Backend.Launch(stop, cmds)
}

func TestVerifyFindsAnotherOrderOfSummation(t *testing.T) {
	d := cpu.New(0)
	defer d.Close()
	err := selftest.Verify(otherOrder{d})
	if !errors.Is(err, selftest.ErrInexact) || !strings.Contains(err.Error(), "in 1 of") ||
		!strings.Contains(err.Error(), "Q4_K") {
		t.Errorf("got %v", err)
	}
}
