// Package custom checks, embeds and runs a module's own kernels, whose format docs/reference/kernel-format.md defines.
//
// The package treats every kernel as hostile, and its work on one is bounded. Its functions are safe for concurrent
// use.
//
// # Terms
//
//   - An own kernel is a small Wasm module that a device runs once for each item, like a GPU thread.
//   - A Map is one request to run a kernel for some items. It becomes one or more commands.
//   - An item writes its results to its row, and may accumulate integers into cells, which all items share.
//   - Fuel counts an item's instructions. An item is billed for the most that an item of its group has used.
package custom

import (
	"errors"
	"fmt"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
	"idlemesh/gpu/kernel"
)

// These are the addresses at which an item sees its windows.
const (
	StackAddress  = wasm.StackAddress
	RowAddress    = wasm.RowAddress
	InputsAddress = wasm.InputsAddress
)

// MaxStack is the largest size of an item's stack in bytes.
const MaxStack = wasm.MaxStack

// ImportModule is the module from which a kernel imports the accumulators' functions add, min and max.
const ImportModule = wasm.ImportModule

// A Type is the type of an argument.
type Type = kernel.ArgumentType

// These are the types of arguments.
const (
	I32   = kernel.I32Argument
	I64   = kernel.I64Argument
	F32   = kernel.F32Argument
	F64   = kernel.F64Argument
	Input = kernel.InputArgument
)

// Info describes a kernel that has passed Check.
type Info struct {
	Name string
	// Arguments holds the types of the parameters after the item and its row.
	Arguments []Type
}

// Check returns an error unless code is a kernel. The error names the source line if the kernel has lines.
func Check(code []byte) (Info, error) {
	k, err := Open(code)
	if err != nil {
		return Info{}, err
	}
	return k.Info, nil
}

// A Kernel is a module that has passed Check.
type Kernel struct {
	Info
	// Tag tells the kernel from the module's others in a device's profile.
	Tag      uint32
	code     []byte
	sites    []ir.Site
	mostFuel uint64 // that an item can use
}

// Open checks that code is a kernel, and returns it in a form that suits many runs. The error names the source line if
// the kernel has lines. The caller must not modify code afterwards.
func Open(code []byte) (*Kernel, error) {
	program, err := wasm.Compile(code)
	if refusal, ok := errors.AsType[*wasm.Error](err); ok {
		return nil, fmt.Errorf("%s%w", heading(code, lineOf(code, refusal.Offsets)), err)
	}
	k := &Kernel{Name: program.Name, code: code, sites: program.Sites, mostFuel: program.MostFuel}
	for _, t := range program.Arguments {
		k.Arguments = append(k.Arguments, Type(t))
	}
	return k, nil
}

// Name returns the name of a kernel without checking it. It is empty if code has none.
func Name(code []byte) string { return wasm.Name(code) }

// check validates a Map, so that an error speaks of the Map and not of the commands made from it. The ranges of the
// buffers are left for the device to check.
func (k *Kernel) check(m *kernel.Map, maxCells uint64) error {
	takes := k.Arguments
	switch {
	case len(m.Arguments) != len(takes):
		return fmt.Errorf("it takes %d arguments after the item and its row, and has got %d", len(takes), len(m.Arguments))
	case m.RowSize%4 != 0 || m.RowSize > kernel.MaxRowSize:
		return fmt.Errorf("a row has %d bytes, and must have a multiple of 4 up to %d", m.RowSize, kernel.MaxRowSize)
	case m.CellCount() > maxCells:
		return fmt.Errorf("it may have at most %d cells", maxCells)
	case m.Fuel > kernel.MaxItemFuel:
		return fmt.Errorf("an item may have at most %d units of fuel, not %d", kernel.MaxItemFuel, m.Fuel)
	case uint64(m.First)+uint64(m.Items) > 1<<32:
		return errors.New("the number of an item must be below 2^32; pass a larger base as an argument")
	}
	var total uint64
	for i, a := range m.Arguments {
		switch {
		case a.Type == takes[i]|kernel.FixedArgument && maxCells == kernel.MaxLaunchCells && takes[i] >= I64:
		case a.Type != takes[i] && (a.Type != Input || takes[i] != I32):
			return fmt.Errorf("argument %d is %v, and the kernel takes %v", i+1, a.Type, takes[i])
		case a.Type != Input:
		case a.Value%4 != 0:
			return fmt.Errorf("argument %d starts at byte %d, which is not a multiple of 4", i+1, a.Value)
		case a.Size > kernel.MaxInputsSize-total:
			return fmt.Errorf("its inputs exceed %d bytes; run it on parts of them", uint64(kernel.MaxInputsSize))
		default:
			total = roundUp(total+a.Size, inputAlignment)
		}
	}
	return nil
}
