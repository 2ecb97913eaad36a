package main

import (
	"bytes"
	"os"
	"path"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/sandbox/guest"
)

// A state is a session or one of its checkpoints.
type state interface {
	State(func(onnx.Tensor) error) error
	StateOnDevice(func(onnx.Tensor) error, func(onnx.Tensor, kernel.Operand, uint64) error) error
}

// saveState writes the variables to /out. If it can, it writes only their headers, and has the node append the elements
// straight from the device.
func saveState(s state, pathOf func(variable string) string) error {
	nameOf := func(v onnx.Tensor) string { return "/out/" + pathOf(v.Name) }
	download := func(v onnx.Tensor) error { return save(nameOf(v), v) }
	if !guest.HasDeviceRequests() {
		return s.State(download)
	}
	return s.StateOnDevice(download, func(v onnx.Tensor, elements kernel.Operand, size uint64) error {
		var header bytes.Buffer
		if err := onnx.WriteNPYHeader(&header, v); err != nil {
			return err
		}
		if err := writeFile(nameOf(v), header.Bytes()); err != nil {
			return err
		}
		return guest.Device{}.AppendToOutput(nameOf(v), elements.Buffer, elements.Offset, size)
	})
}

func writeFile(name string, data []byte) error {
	if err := os.MkdirAll(path.Dir(name), 0o777); err != nil {
		return err
	}
	return os.WriteFile(name, data, 0o666)
}
