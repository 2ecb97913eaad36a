// Package array computes with n-dimensional arrays on a module's device, as NumPy does on a CPU.
//
//	x, err := array.Load("/in/points")
//	centred := x.Sub(x.Mean(0))
//	err = centred.T().MatMul(centred).Save("/out/scatter.npy")
//
// Broadcasting, indexing, negative axes, empty arrays and NaN follow NumPy. These things differ:
//
//   - Arrays are immutable. [Array.With] returns the array that an assignment would leave.
//   - The types are bool, int32, float32 and complex64. Where NumPy would give 64 bits, the result has 32. Wider
//     types are only stored, for [Map], which runs a Go function on the device once for each element.
//   - An operation that fails returns a failed array, and so does every operation on that. The first [Error] comes out
//     of whatever reads the result: [Array.Save], [Array.Item], [Array.Float32s] or [Eval].
//
// Operations are deferred. The package fuses them, sends them in batches, and reuses the memory of arrays that the
// program can no longer reach. It waits for the device only if the program reads elements or selects with a mask,
// and to check positions or integer sums whose range it cannot deduce. Results have the same bits on every exact
// device.
//
// Outside the sandbox the device is the CPU, so "go test" and debuggers work. Arrays are safe for concurrent use.
package array
