// Package ptx splits the compiled kernels of package simt into one module for each kernel, and adapts them to a
// generation of GPUs. It is safe for concurrent use.
package ptx

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"regexp"
	"strings"
)

// These are compute capabilities, as 10 × major + minor.
const (
	Turing = 75 // has integer tensor cores and ldmatrix
	Ampere = 80 // also has m16n8k32 and cp.async
)

// ampereSuffix marks a kernel that replaces the one without the suffix from Ampere on. See kernels/warp.cl.
const ampereSuffix = "_sm80"

// inPairs matches the kernels that are written for two work-groups on an SM. Unless it knows that, the assembler gives
// some of them too many registers, and saves registers in others by keeping fewer loads in flight.
var inPairs = regexp.MustCompile(`^(gemv|mma_batch)`)

// Modules returns the module of each kernel for GPUs of a compute capability, keyed by name. JIT compilation is slow
// and a job uses few kernels, so each is compiled on demand.
func Modules(compressed []byte, capability int) (map[string]string, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, fmt.Errorf("kernels: %w", err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("kernels: %w", err)
	}
	const entry, end = "\n.visible .entry ", "\n}\n"
	parts := strings.Split(string(text), entry)
	head, _, _ := strings.Cut(parts[0], "\t// .globl")
	all := map[string]string{}
	for _, part := range parts[1:] {
		body, _, _ := strings.Cut(part, end)
		name, _, _ := strings.Cut(body, "(")
		module := head + entry + body + end
		if inPairs.MatchString(name) {
			module = strings.Replace(module, "\n{\n", "\n.reqntid 256, 1, 1\n.minnctapersm 2\n{\n", 1)
		}
		base, needsAmpere := strings.CutSuffix(name, ampereSuffix)
		switch {
		case needsAmpere && capability >= Ampere:
			all[base] = forAmpere(strings.ReplaceAll(module, name, base))
		case needsAmpere || all[name] != "":
		case strings.Contains(module, "mma.sync"):
			all[name] = ForTuring(module)
		default:
			all[name] = module
		}
	}
	return all, nil
}

// ForTuring raises a module's target to compute capability 7.5.
func ForTuring(module string) string {
	return strings.Replace(module, ".target sm_70", ".target sm_75", 1)
}

func forAmpere(module string) string {
	return strings.Replace(module, ".version 6.5\n.target sm_70", ".version 7.0\n.target sm_80", 1)
}
