// Package array computes with n-dimensional arrays on a module's device, as NumPy does on a CPU.
//
//	x, err := array.Load("/in/points")
//	centred := x.Sub(x.Mean(0))
//	err = centred.T().MatMul(centred).Save("/out/scatter.npy")
//
// An operation gives what NumPy gives on its default types, within the rounding of float32, or it says that it does
// not: with an error, or with a notice on standard error. Broadcasting, indexing, negative axes, empty arrays and NaN
// follow NumPy. These things differ:
//
//   - Arrays are immutable. [Array.With] returns the array that an assignment would leave.
//   - The usual types are bool, int32, float32 and complex64. An integer result that needs more than 32 bits is an
//     error if it comes from a 64-bit file. Otherwise it wraps, with one notice unless the program has asked for int32.
//   - The wide types uint32, int64, uint64 and float64 come only on request, from [Array.Widen], [LoadExact],
//     [FromSliceExact] and [Map]. Like bit operations, they need a provider that runs own kernels.
//   - An operation that fails returns a failed array, and so does every operation on that. The first [Error] comes out
//     of whatever reads the result: [Array.Save], [Array.Item], [Array.Float32s] or [Eval].
//
// Operations are deferred. The package fuses them, sends them in batches, and reuses the memory of arrays that the
// program can no longer reach. It waits for the device only if the program reads elements, selects with a mask or
// runs an own kernel, and to check positions or integers whose range it cannot deduce. Results have the same bits on
// every exact device.
//
// Arrays are safe for concurrent use. Outside the sandbox the device is the CPU, so "go test" and debuggers work.
//
// # Terms
//
//   - A kernel is an operation that the host runs on the device. The built-in kernels compute in float32.
//   - An own kernel is a Go function that the module brings. The device runs it once for each item, like a GPU thread.
//   - The parts of an array are the one or two float32 tensors that hold it. A complex array has two.
//   - Limbs are the high and low 16 bits of int32 values. They are the two parts of integers too large for float32.
//   - The bounds of an integer array are a range that the package has deduced without reading any element.
//   - The origin of an int32 array says where its values came from, which decides how an overflow is reported.
//   - A wide array has a wide type, and is stored as raw bytes instead of parts. Every other array is narrow.
//   - A notice is a warning on standard error.
//   - To abort is to panic with an error, which the exported function recovers and turns into a failed array.
package array
