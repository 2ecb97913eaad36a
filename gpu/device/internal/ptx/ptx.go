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

// These comments end the lines that are only for some generations. See kernels/tensor_cores.cl in package simt.
const (
	beforeAmpere = "// sm_75\n"
	fromAmpere   = "// sm_80\n"
)

// inPairs matches the kernels that are written to run two work-groups on each SM. The assembler must be told that. It
// would otherwise give some of them too many registers, and save registers in others by keeping fewer loads in flight.
var inPairs = regexp.MustCompile(`^(gemv|gemm_thin|mma_batch|sdpa_tiled$)`)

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
		all[name] = forGeneration(module, capability)
	}
	return all, nil
}

// ForTuring raises a module's target to compute capability 7.5.
func ForTuring(module string) string {
	return strings.Replace(module, ".target sm_70", ".target sm_75", 1)
}

// forGeneration drops the lines for other generations, and raises the target to what the remaining ones need.
func forGeneration(module string, capability int) string {
	if !strings.Contains(module, "mma.sync") {
		return module
	}
	dropped := fromAmpere
	if capability >= Ampere {
		dropped = beforeAmpere
		module = strings.Replace(module, ".version 6.5\n.target sm_70", ".version 7.0\n.target sm_80", 1)
	}
	var kept strings.Builder
	for line := range strings.Lines(ForTuring(module)) {
		if !strings.HasSuffix(line, dropped) {
			kept.WriteString(line)
		}
	}
	return kept.String()
}
