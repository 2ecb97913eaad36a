package guest

import (
	"runtime"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// Map runs one of the module's own kernels once for each item of the call, and waits for them. It updates the call's
// Estimate. If an item faults, the error names it and the source line. Most programs use array.Map instead.
//
// Map always fails outside the sandbox. It is not a method, because only modules that call it may import the host
// function.
func Map(name string, call *kernel.Map) error {
	// The request holds plain addresses, which stay valid only for memory that is pinned.
	var pinner runtime.Pinner
	defer pinner.Unpin()
	address := func(p unsafe.Pointer) uint32 {
		pinner.Pin(p)
		return uint32(uintptr(p))
	}
	request := kernel.MapRequest{
		Name: address(unsafe.Pointer(unsafe.StringData(name))), NameSize: uint32(len(name)),
		First: call.First, Items: call.Items,
		Rows: call.Rows.Buffer, RowSize: call.RowSize, RowsOffset: call.Rows.Offset,
		Cells: call.Cells.Buffer, Sums: call.Sums, Minima: call.Minima, Maxima: call.Maxima, CellsOffset: call.Cells.Offset,
		Arguments: address(unsafe.Pointer(unsafe.SliceData(call.Arguments))), ArgumentCount: uint32(len(call.Arguments)),
		Fuel: call.Fuel, Estimate: call.Estimate,
	}
	status := mapItems(unsafe.Pointer(&request))
	call.Estimate = request.Estimate
	if status != 0 {
		return kernelError(lastErrorText())
	}
	return nil
}

// A kernelError is an ErrDevice without that prefix, because its cause is usually in the kernel.
type kernelError string

func (e kernelError) Error() string { return string(e) }

func (kernelError) Unwrap() error { return ErrDevice }
