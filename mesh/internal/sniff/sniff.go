// Package sniff guesses what a Wasm module uses from its bytes, without validating it.
//
// A guess may be wrong only by saying yes. The functions are pure.
package sniff

import "bytes"

// UsesDevice reports whether a module may import the functions of a device.
func UsesDevice(module []byte) bool { return bytes.Contains(module, []byte("mesh_gpu_v1")) }

// VerifiesParts reports whether a module may examine parts of its own results; see guest.Checking.
func VerifiesParts(module []byte) bool { return bytes.Contains(module, []byte("MESH_CHECK_SEED")) }

// Logs reports whether a module may import the function log or metric. Each name follows its length.
func Logs(module []byte) bool {
	return bytes.Contains(module, []byte("mesh_job_v1\x03log")) || bytes.Contains(module, []byte("mesh_job_v1\x06metric"))
}
