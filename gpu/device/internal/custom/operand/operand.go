// Package operand reads and writes the operands B and C of a custom command, for the host and for all back ends. Such a
// command runs an own kernel (see package ir). B holds the kernel's code and arguments, and C the report of faults and
// the accumulators.
//
// A Cache is not safe for concurrent use.
package operand

import (
	"encoding/binary"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
	"idlemesh/gpu/kernel"
)

// Size returns the number of bytes that Split needs of c's operand B.
func Size(c *kernel.Command) int { return 8*int(c.Params[kernel.CustomArguments]) + int(c.L) }

// Split returns the kernel's module in the contents of c's operand B, and the uniforms of c's items.
func Split(c *kernel.Command, b []byte) (code []byte, uniforms []uint64) {
	uniforms = []uint64{
		ir.RowSize: 4 * uint64(c.N), ir.InputsSize: 4 * uint64(c.K), ir.FuelLimit: uint64(c.Params[kernel.CustomFuel]),
		ir.Sums: uint64(c.Params[kernel.CustomSums]), ir.Minima: uint64(c.Params[kernel.CustomMinima]),
		ir.Maxima: uint64(c.Params[kernel.CustomMaxima]),
	}
	for range c.Params[kernel.CustomArguments] {
		uniforms, b = append(uniforms, binary.LittleEndian.Uint64(b)), b[8:]
	}
	return b[:c.L], uniforms
}

// DecodeReport returns the report at the start of an operand C.
func DecodeReport(b []byte) ir.Report {
	return ir.Report{FirstFault: binary.LittleEndian.Uint64(b), MostFuel: binary.LittleEndian.Uint64(b[8:])}
}

// MergeReport adds a report to that at the start of an operand C.
func MergeReport(b []byte, r ir.Report) {
	r.Merge(DecodeReport(b))
	binary.LittleEndian.PutUint64(b, r.FirstFault)
	binary.LittleEndian.PutUint64(b[8:], r.MostFuel)
}

// InvalidReport returns the report of a command for which Cache.Get has no kernel.
func InvalidReport(c *kernel.Command) (r ir.Report) {
	r.AddFault(c.Params[kernel.CustomFirstItem], ir.FaultAt(ir.Invalid, 0))
	return r
}

// These limits bound a Cache. Its size counts the instructions and the bytes of the kernels.
const (
	maxCached    = 256
	maxCacheSize = 4 << 20
)

// A Cache holds a back end's compiled kernels. A device serves one tenant, so no one can time another's compilations.
type Cache[K any] struct {
	// Compile translates a program for the back end. It is required.
	Compile func(*ir.Program) (K, error)
	// Release frees a kernel that Get has returned earlier. It may be nil.
	Release func(K)

	entries map[string]entry[K]
	size    int
}

type entry[K any] struct {
	kernel    K
	arguments int // -1 if the module is no kernel
}

// Get returns the compiled form of a module. The result valid is false unless the module is a kernel that takes these
// uniforms. Any error comes from Compile.
func (c *Cache[K]) Get(code []byte, uniforms []uint64) (k K, valid bool, err error) {
	e, ok := c.entries[string(code)]
	if !ok {
		if len(c.entries) >= maxCached || c.size > maxCacheSize {
			c.Clear()
		}
		if e, err = c.add(code); err != nil {
			return k, false, err
		}
	}
	return e.kernel, e.arguments == len(uniforms)-ir.FirstArgument, nil
}

// add compiles a module and caches the result. A module that is not a valid kernel is cached too, so that it is checked
// only once.
func (c *Cache[K]) add(code []byte) (e entry[K], err error) {
	const instructionSize = 8 // roughly the bytes of machine code for one instruction
	e.arguments = -1
	if program, refusal := wasm.Compile(code); refusal == nil {
		if e.kernel, err = c.Compile(program); err != nil {
			return e, err
		}
		e.arguments = len(program.Arguments)
		c.size += instructionSize*len(program.Code) + len(program.Constants)
	}
	if c.entries == nil {
		c.entries = map[string]entry[K]{}
	}
	c.entries[string(code)] = e
	c.size += len(code)
	return e, nil
}

// Clear releases all kernels.
func (c *Cache[K]) Clear() {
	for _, e := range c.entries {
		if e.arguments >= 0 && c.Release != nil {
			c.Release(e.kernel)
		}
	}
	c.entries, c.size = nil, 0
}
