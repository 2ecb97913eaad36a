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
	cmds := []kernel.Command{kernel.MapCommand(0, call.KeepsRows)}
	_, err := Launch(cmds, 1, func(int) (string, *kernel.Map) { return name, call })
	return err
}

// Launch runs a list a number of times, and waits for its own kernels. The function request gives the kernel's name and
// the Map for each command from kernel.MapCommand, and counts those from 0. If an item faults, Launch returns the
// number of its Map, and otherwise -1. It updates the addresses in the commands, and the Maps' estimates.
func Launch(cmds []kernel.Command, times uint32, request func(int) (string, *kernel.Map)) (faulted int, err error) {
	count := 0
	for i := range cmds {
		if cmds[i].Op == kernel.Launch {
			count++
		}
	}
	// The requests hold plain addresses. The heap does not move, and all that request returns is there.
	requests, next := make([]kernel.MapRequest, count), 0
	var pinner runtime.Pinner
	defer pinner.Unpin()
	pinner.Pin(unsafe.SliceData(requests))
	for i := range cmds {
		if cmds[i].Op == kernel.Launch {
			requests[next] = requestFor(request(next))
			cmds[i].Params[0] = address(unsafe.Pointer(&requests[next]))
			next++
		}
	}
	status := launch(unsafe.Pointer(unsafe.SliceData(cmds)), uint32(len(cmds)), times)
	for i := range requests {
		_, call := request(i)
		call.Estimate = requests[i].Estimate
	}
	if status == 0 {
		return -1, nil
	}
	return max(int(status)-kernel.LaunchFaulted, -1), kernelError(lastErrorText())
}

func address(p unsafe.Pointer) uint32 { return uint32(uintptr(p)) }

func requestFor(name string, call *kernel.Map) kernel.MapRequest {
	return kernel.MapRequest{
		Name: address(unsafe.Pointer(unsafe.StringData(name))), NameSize: uint32(len(name)),
		First: call.First, Items: call.Items,
		Rows: call.Rows.Buffer, RowSize: call.RowSize, RowsOffset: call.Rows.Offset,
		Cells: call.Cells.Buffer, Sums: call.Sums, Minima: call.Minima, Maxima: call.Maxima, CellsOffset: call.Cells.Offset,
		Arguments: address(unsafe.Pointer(unsafe.SliceData(call.Arguments))), ArgumentCount: uint32(len(call.Arguments)),
		Fuel: call.Fuel, Estimate: call.Estimate,
	}
}

// A kernelError is an ErrDevice without that prefix, because its cause is usually in the kernel.
type kernelError string

func (e kernelError) Error() string { return string(e) }

func (kernelError) Unwrap() error { return ErrDevice }
