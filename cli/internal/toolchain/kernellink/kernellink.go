// Package kernellink cuts the kernels out of a module that was compiled from C or Rust, and embeds them in it.
//
// A kernel is a function that the module exports as "kernel:NAME". It gets the functions that it can call, and only the
// module's read-only data, so it never sees a stale copy of a variable. The functions are pure.
package kernellink

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"idlemesh/cli/internal/toolchain/stacktrace"
	"idlemesh/gpu/device/custom"
	"idlemesh/sandbox/wasmbin"
)

// exportPrefix starts the name under which the SDKs' macros export a kernel.
const exportPrefix = "kernel:"

// A Refusal says why a function cannot be a kernel.
type Refusal struct {
	// Position is the source line, or empty if that is unknown.
	Position string
	Cause    string
	// Next says what the author can do.
	Next string
}

// Error returns the position and the cause.
func (r *Refusal) Error() string { return strings.TrimPrefix(r.Position+": "+r.Cause, ": ") }

// HasKernels reports whether a module exports functions that are marked as kernels.
func HasKernels(m wasmbin.Module) bool {
	return slices.ContainsFunc(m.Exports, func(e wasmbin.Export) bool {
		return e.Kind == wasmbin.Function && strings.HasPrefix(e.Name, exportPrefix)
	})
}

// Link returns the module with a section for each of its kernels. A module that has such sections stays as it is. The
// error for a valid module is a *Refusal.
func Link(module []byte) ([]byte, error) {
	if len(custom.Embedded(module)) > 0 {
		return module, nil
	}
	listing, err := wasmbin.List(module)
	if err != nil {
		return nil, err
	}
	debug, _ := stacktrace.ReadDWARF(module) // Without it, kernels only lack their lines.
	linked := slices.Clip(module)
	for _, export := range slices.Sorted(maps.Keys(listing.Exports)) {
		name, isKernel := strings.CutPrefix(export, exportPrefix)
		if !isKernel {
			continue
		}
		code, refusal := cut(listing, debug, name, listing.Exports[export])
		if refusal != nil {
			refusal.Cause = fmt.Sprintf("kernel %s: %s", name, refusal.Cause)
			return nil, refusal
		}
		if _, err := custom.Check(code); err != nil { // The error names the line and the kernel.
			return nil, &Refusal{Cause: err.Error(), Next: "follow the rules in docs/own-kernels-c-rust.md"}
		}
		linked = custom.Embed(linked, code)
	}
	return linked, nil
}

// cut returns the module of one kernel.
func cut(listing *wasmbin.Listing, debug *stacktrace.DWARF, name string, export uint32) ([]byte, *Refusal) {
	data, refusal := readOnlyData(listing)
	if refusal != nil {
		return nil, refusal
	}
	k := collect(listing, unwrap(listing, export))
	if debug != nil {
		k.locate(debug)
	}
	if refusal := k.checkRules(data); refusal != nil {
		return nil, refusal
	}
	stack, refusal := k.stackSize()
	if refusal != nil {
		return nil, refusal
	}
	return k.encode(name, stack, k.neededPart(data)), nil
}
