package onnx_test

import (
	"bytes"
	"fmt"
	"io"
	"log"

	gpu "idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// A module passes guest.Device{} instead of this adapter.
type localDevice struct{ *gpu.Session }

func (d localDevice) Free(b kernel.Buffer) { _ = d.Session.Free(b) }

func Example() {
	file := onnxtest.Graph{
		Inputs: onnxtest.Values(onnx.Float32, "x"), Outputs: onnxtest.Values(onnx.Float32, "y"),
		Code: "shifted = Sub x 2.0; y = Relu shifted",
	}.Model()
	device := localDevice{gpu.New(cpu.New(0), 0).Session(0, kernel.Reference{})}
	defer device.Close()

	section := io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file)))
	model, err := onnx.Load(onnx.File{SectionReader: section}, nil)
	if err != nil {
		log.Fatal(err)
	}
	session, err := model.NewSession(device)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close()
	outputs, err := session.Run(onnx.FromFloat32("x", []int{3}, []float32{1, 3, 5}))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(outputs[0].Float32s())
	// Output: [0 1 3] <nil>
}
