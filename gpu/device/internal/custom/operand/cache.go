package operand

import (
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
)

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

	entries map[key]entry[K]
	size    int
}

type key struct {
	code      string
	signature wasm.Signature
}

type entry[K any] struct {
	kernel    K
	arguments int // -1 if the module is no kernel
}

// Get returns the compiled form of a module for a call. The result valid is false unless the module is a kernel that
// takes the call's arguments. Any error comes from Compile.
func (c *Cache[K]) Get(code []byte, call *Call) (k K, valid bool, err error) {
	e, ok := c.entries[key{string(code), call.Signature}]
	if !ok {
		if len(c.entries) >= maxCached || c.size > maxCacheSize {
			c.Clear()
		}
		if e, err = c.add(code, call.Signature); err != nil {
			return k, false, err
		}
	}
	return e.kernel, e.arguments == len(call.Uniforms)-ir.FirstArgument, nil
}

// add compiles a module and caches the result. A module that is not a valid kernel is cached too, so that it is checked
// only once.
func (c *Cache[K]) add(code []byte, s wasm.Signature) (e entry[K], err error) {
	const instructionSize = 8 // roughly the bytes of machine code for one instruction
	e.arguments = -1
	if program, refusal := wasm.CompileFor(code, s); refusal == nil {
		if e.kernel, err = c.Compile(program); err != nil {
			return e, err
		}
		e.arguments = len(program.Arguments)
		c.size += instructionSize*len(program.Code) + len(program.Constants)
	}
	if c.entries == nil {
		c.entries = map[key]entry[K]{}
	}
	c.entries[key{string(code), s}] = e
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
