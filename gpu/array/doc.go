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
// Kernels compute in float32, so an array consists of one or two float32 tensors, which the code calls its parts. Two
// parts are the real and the imaginary part, or the limbs of large integers: their high and low 16 bits. The bounds of
// integers are the range that the package has deduced for them without reading any element.
//
// Outside the sandbox the device is the CPU, so "go test" and debuggers work. Arrays are safe for concurrent use.
package array
