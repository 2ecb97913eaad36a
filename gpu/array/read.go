package array

import (
	"fmt"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
)

// Eval submits the work that the arrays still need, and returns their first error. It waits only for a Map.
//
// Reading an array does that too. Call Eval at the end of a module's step, so that the step's snapshot holds its
// results, and write_outputs need not compute them.
func Eval(arrays ...*Array) error {
	return catch(func() {
		for _, a := range arrays {
			abort.On(a.failure())
			a.re.Eval()
			if a.im != nil {
				a.im.Eval()
			}
		}
	})
}

// Item returns the only element of a real array.
func (a *Array) Item() (item float64, err error) {
	err = catch(func() {
		if count(a.shape()) != 1 {
			abort.Errorf("shape %v has %d elements, not one; use Float64s or Int64s", a.shape(), a.Size())
		}
		item = a.readAs[float64](0, 1)[0]
	})
	return item, err
}

// Float32s returns the elements of a real array in row-major order, rounded to float32.
func (a *Array) Float32s() ([]float32, error) { return a.readAll[float32]() }

// Int32s returns the elements of a real array in row-major order. It converts floats as AsType does, and fails if an
// integer does not fit in int32.
func (a *Array) Int32s() ([]int32, error) { return a.readAll[int32]() }

// Complex64s returns the elements in row-major order, converted to complex64 as by AsType.
func (a *Array) Complex64s() (elements []complex64, err error) {
	err = catch(func() { elements = reinterpret[complex64](a.readPairs[float32](0, count(a.shape()))) })
	return elements, err
}

// Complex128s returns the elements in row-major order, converted to complex128.
func (a *Array) Complex128s() (elements []complex128, err error) {
	err = catch(func() { elements = reinterpret[complex128](a.readPairs[float64](0, count(a.shape()))) })
	return elements, err
}

// Float64s returns the elements of a real array in row-major order, converted to float64.
func (a *Array) Float64s() ([]float64, error) { return a.readAll[float64]() }

// Int64s returns the elements of a real array in row-major order. It converts floats as AsType does, and fails if an
// integer does not fit in int64.
func (a *Array) Int64s() ([]int64, error) { return a.readAll[int64]() }

// Uint32s returns the elements of a real array in row-major order. It converts floats as AsType does, and fails if an
// integer does not fit in uint32.
func (a *Array) Uint32s() ([]uint32, error) { return a.readAll[uint32]() }

// Uint64s returns the elements of a real array in row-major order. It converts floats as AsType does, and fails if an
// integer is negative.
func (a *Array) Uint64s() ([]uint64, error) { return a.readAll[uint64]() }

func (a *Array) readAll[T goReal]() (elements []T, err error) {
	err = catch(func() { elements = a.readAs[T](0, count(a.shape())) })
	return elements, err
}

// The following methods read n elements from start on. After Eval they run no kernel, so write_outputs needs
// no memory for the array.

// readAs converts the elements of a real array. An untyped array keeps the digits that T can hold.
func (a *Array) readAs[T goReal](start, n int) []T {
	abort.On(a.failure())
	a.requireReal()
	data := alignedBytes(n * a.re.DType().ElementSize())
	a.re.Read(start, data)
	return convertElements[T](a.re.DType(), data)
}

// readPairs returns the real and the imaginary part of each element in turn.
func (a *Array) readPairs[T float32 | float64](start, n int) []T {
	pairs := make([]T, 2*n)
	for i, part := range [...]*Array{a.Real(), a.Imag()} {
		for j, x := range part.readAs[T](start, n) {
			pairs[2*j+i] = x
		}
	}
	return pairs
}

// readBytes returns the elements as Go and files hold those of their type.
func (a *Array) readBytes(start, n int) []byte {
	switch a.dtype {
	case Complex64:
		return reinterpret[byte](a.readPairs[float32](start, n))
	case Complex128:
		return reinterpret[byte](a.readPairs[float64](start, n))
	case Float32:
		return reinterpret[byte](a.readAs[float32](start, n))
	case Float64:
		return reinterpret[byte](a.readAs[float64](start, n))
	case Int64:
		return reinterpret[byte](a.readAs[int64](start, n))
	case Uint64:
		return reinterpret[byte](a.readAs[uint64](start, n))
	}
	// A small integer may be in a register type, of which it is the first bytes.
	size := a.re.DType().ElementSize()
	data := alignedBytes(n * size)
	a.re.Read(start, data)
	for i := 1; i < n && size > a.dtype.width(); i++ {
		copy(data[i*a.dtype.width():], data[i*size:][:a.dtype.width()])
	}
	return data[:n*a.dtype.width()]
}

// As in NumPy, an array of more than maxPrinted elements shows only printedEdge elements at each end of an axis.
const maxPrinted, printedEdge = 1000, 3

// String returns the elements in brackets, or the error of a failed array.
func (a *Array) String() (text string) {
	if err := catch(func() { text = a.format(a.shape(), 0) }); err != nil {
		return "error: " + err.Error()
	}
	return text
}

// format returns the text of the subarray that has the given shape and first element.
func (a *Array) format(shape []int, start int) string {
	switch {
	case a.Size() == 0:
		return "[]"
	case len(shape) == 0:
		return fmt.Sprint(a.element(start))
	}
	separator := " "
	if len(shape) > 1 {
		separator = strings.Repeat("\n", len(shape)-1) + strings.Repeat(" ", a.rank()-len(shape)+1)
	}
	var items []string
	for i := 0; i < shape[0]; i++ {
		if i == printedEdge && shape[0] > 2*printedEdge && a.Size() > maxPrinted {
			items = append(items, "...")
			i = shape[0] - printedEdge
		}
		items = append(items, a.format(shape[1:], start+i*count(shape[1:])))
	}
	return "[" + strings.Join(items, separator) + "]"
}

// element reads the element at the row-major position i as a Go value, for printing.
func (a *Array) element(i int) any {
	switch a.dtype.kind() {
	case boolKind:
		return a.readAs[uint8](i, 1)[0] != 0
	case unsignedKind:
		return a.readAs[uint64](i, 1)[0]
	case signedKind:
		return a.readAs[int64](i, 1)[0]
	}
	data := a.readBytes(i, 1)
	switch a.dtype {
	case Float32:
		return reinterpret[float32](data)[0]
	case Float64:
		return reinterpret[float64](data)[0]
	case Complex64:
		return reinterpret[complex64](data)[0]
	default:
		return reinterpret[complex128](data)[0]
	}
}
