package array

import (
	"fmt"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
)

// Eval submits the work that the arrays still need, and returns their first error. It does not wait for the device.
//
// Reading an array does that too. Call Eval at the end of a module's step, so that the step's snapshot holds its
// results, and write_outputs need not compute them.
func Eval(arrays ...*Array) error {
	return catch(func() {
		for _, a := range arrays {
			abort.On(a.Err())
			for _, part := range a.parts {
				part.Eval()
			}
			if a.wide != nil {
				a.wide.words.Eval()
			}
		}
	})
}

// Item returns the only element of a real array.
func (a *Array) Item() (item float64, err error) {
	err = catch(func() {
		if count(a.shape()) != 1 {
			abort.Errorf("shape %v has %d elements, not one; use Float32s or Int32s", a.shape(), a.Size())
		}
		item = a.readAs[float64](0, 1)[0]
	})
	return item, err
}

// Float32s returns the elements of a real array in row-major order, rounded to float32.
func (a *Array) Float32s() (elements []float32, err error) {
	if a.runner() != nil {
		return a.readAll[float32]()
	}
	err = catch(func() { elements = a.AsType(Float32).readPart(0, 0, a.Size()) })
	return elements, err
}

// Int32s returns the elements of a real array in row-major order. It converts floats as AsType does, and fails if an
// integer does not fit in int32.
func (a *Array) Int32s() (elements []int32, err error) {
	if a.runner() != nil {
		return a.readAll[int32]()
	}
	err = catch(func() { elements = a.AsType(Int32).readIntegers(0, a.Size()) })
	return elements, err
}

// Complex64s returns the elements in row-major order, converted to complex64 as by AsType.
func (a *Array) Complex64s() (elements []complex64, err error) {
	err = catch(func() { elements = a.AsType(Complex64).readComplex(0, a.Size()) })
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

func (a *Array) readAll[T number]() (elements []T, err error) {
	err = catch(func() { elements = a.readAs[T](0, count(a.shape())) })
	return elements, err
}

// The following methods read n elements from start on. After Eval they run no kernel, so write_outputs needs
// no memory for the array.

func (a *Array) readPart(part, start, n int) []float32 {
	abort.On(a.Err())
	elements := make([]float32, n)
	a.parts[part].Read(start, elements)
	if !a.dtype.isWhole() {
		noticeInfinities(elements)
	}
	return elements
}

func (a *Array) readIntegers(start, n int) []int32 {
	abort.On(a.Err())
	elements := make([]int32, n)
	for part := range a.parts {
		for i, limb := range a.readPart(part, start, n) {
			elements[i] = elements[i]<<limbBits + int32(limb)
		}
	}
	return elements
}

func (a *Array) readBooleans(start, n int) []bool {
	elements := make([]bool, n)
	for i, x := range a.readPart(0, start, n) {
		elements[i] = x != 0
	}
	return elements
}

func (a *Array) readComplex(start, n int) []complex64 {
	elements := make([]complex64, n)
	re, im := a.readPart(0, start, n), a.readPart(1, start, n)
	for i := range elements {
		elements[i] = complex(re[i], im[i])
	}
	return elements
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
	switch a.dtype {
	case Bool:
		return a.readBooleans(i, 1)[0]
	case Int32:
		return a.readIntegers(i, 1)[0]
	case Complex64:
		return a.readComplex(i, 1)[0]
	case Uint32, Uint64:
		return a.readAs[uint64](i, 1)[0]
	case Int64:
		return a.readAs[int64](i, 1)[0]
	case Float64:
		return a.readAs[float64](i, 1)[0]
	}
	return a.readPart(0, i, 1)[0]
}
