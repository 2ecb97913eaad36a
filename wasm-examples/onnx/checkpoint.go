package main

import (
	"fmt"
	"os"
)

// writeOutputs is called on a snapshot of an unfinished task, and saves the outputs and the state as of its last
// sample.
//
//lint:ignore U1000 The sandbox calls it.
//go:wasmexport write_outputs
func writeOutputs() {
	if err := current.finish(); err != nil {
		fmt.Fprintln(os.Stderr, "onnx:", err)
		os.Exit(1)
	}
}
