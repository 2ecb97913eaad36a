// Package array computes with n-dimensional arrays on a module's device, as NumPy does on a CPU.
//
//	x, err := array.Load("/in/points")
//	centred := x.Sub(x.Mean(0))
//	err = centred.T().MatMul(centred).Save("/out/scatter.npy")
//
// A value keeps the type that its file or its code gave it, and an operation gives NumPy's result for those types.
// Broadcasting, indexing, negative axes, empty arrays and NaN follow NumPy. These things differ:
//
//   - Arrays are immutable. [Array.With] returns the array that an assignment would leave, and refuses to narrow.
//   - The results of constructors such as [Zeros] and [Arange] are untyped, like Go's constants. They take the width of
//     what they meet, and are otherwise Float32 or Int64. [Array.AsType] gives them a type. What was computed from
//     untyped floats alone is computed again in float64 if it meets that type.
//   - Float32 with Int32 stays Float32.
//   - An operation that fails returns a failed array, and so does every operation on that. The first [Error] comes out
//     of whatever reads the result: [Array.Save], [Array.Item], [Array.Float32s] or [Eval].
//
// Operations are deferred. The package fuses them, sends them in batches, and reuses the memory of arrays that the
// program can no longer reach. It waits for the device only if the program reads elements, selects with a mask or
// runs an own kernel, and to check positions whose range it cannot deduce. Results have the same bits on
// every exact device.
//
// Arrays are safe for concurrent use. Outside the sandbox the device is the CPU, so "go test" and debuggers work.
//
// # Terms
//
//   - A kernel is an operation that the host runs on the device.
//   - An own kernel is a Go function that the module brings. The device runs it once for each item, like a GPU thread.
//   - The parts of an array are the tensors that hold it. A complex array has two, and any other has one.
//   - The bounds of an integer array are a range that the package has deduced without reading any element.
//   - A rounded array is float32 although the program has not named that type. Its formula says how it was computed.
//   - To abort is to panic with an error, which the exported function recovers and turns into a failed array.
package array
