package array

import (
	"encoding/binary"
	"math"
	"reflect"
	"slices"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A source says where the items get a parameter's value.
type source int

const (
	fromNumber   source = iota // All get the same number.
	fromPosition               // Each gets its position.
	fromElement                // Each gets the element at its position.
	fromAll                    // All get all elements.
	fromCells
	fromList
)

// An argument is what the caller of Map has passed for one parameter of the kernel.
type argument struct {
	*parameter
	source source
	shape  []int  // is broadcast to the shape of the items
	bits   uint64 // of a number

	// tensor holds the elements as Go lays them out. For a list, it holds the number of each item's first row.
	tensor *lazy.Tensor
	length int

	// An item's position is item / divisor % length.
	divisor int

	cells *cells
	list  *listRows
}

// take checks that x suits a parameter, and decides how the items get their value.
func (arg *argument) take(p *parameter, x any) {
	arg.parameter, arg.source = p, p.source
	if p.source >= fromCells {
		arg.takeShared(x)
		return
	}
	switch x := x.(type) {
	case *Array:
		arg.takeArray(x)
	case Positions:
		if count(x.shape) > p.positions || p.source == fromAll || p.positions == 0 {
			abort.Errorf("an Iota needs an integer parameter that holds its %d positions, not %v", count(x.shape), p.typ)
		}
		arg.source, arg.shape = fromPosition, x.shape
	default:
		arg.takeGoValue(reflect.ValueOf(x))
	}
	arg.length = count(arg.shape)
	if arg.source == fromAll {
		arg.shape = nil
		if arg.length == math.MaxInt32 { // The translator relies on this limit.
			abort.Errorf("a slice has fewer than 2^31-1 elements")
		}
	}
}

// takeShared takes an accumulator or a list.
func (arg *argument) takeShared(x any) {
	if reflect.TypeOf(x) != arg.typ {
		abort.Errorf("the parameter takes %v, not %T", arg.typ, x)
	}
	if arg.source == fromCells {
		arg.cells = x.(Accumulator).state()
		return
	}
	arg.list = x.(anyList).state()
	if arg.list == nil {
		abort.Errorf("the list has not been created; use NewList")
	}
	arg.list.beforeChange()
}

func (arg *argument) takeArray(a *Array) {
	if a.formula != nil && arg.dtype.isWide() {
		a = a.widened()
	}
	if arg.element.Kind() == reflect.Complex128 && !a.isReal() {
		a = Stack(-1, a.Real(), a.Imag())
	}
	arg.shape = arg.outerShape(a, arg.element)
	arg.tensor = arg.encodeArray(a)
}

func (arg *argument) takeGoValue(v reflect.Value) {
	switch {
	case !v.IsValid():
		abort.Errorf("the parameter takes %v or an array, not nil", arg.typ)
	case v.Kind() == reflect.String && arg.source == fromAll && arg.element.Kind() == reflect.Uint8:
		arg.tensor, arg.shape = uploadBytes([]byte(v.String())), []int{v.Len()}
	case v.Kind() == reflect.Slice && v.Type().Elem() == arg.element:
		arg.tensor = uploadBytes(unsafe.Slice((*byte)(v.UnsafePointer()), v.Len()*int(arg.element.Size())))
		arg.shape = []int{v.Len()}
	case arg.source == fromAll:
		abort.Errorf("the parameter takes %v or an array, not %v", arg.typ, v.Type())
	default:
		arg.takeValue(v)
	}
}

// takeValue stores a single Go value, which every item gets.
func (arg *argument) takeValue(v reflect.Value) {
	typ := arg.element
	value := reflect.New(typ).Elem()
	switch {
	case v.Type() == typ:
		value.Set(v)
	case isInteger(typ) && isInteger(v.Type()):
		value.Set(v.Convert(typ))
		isNegative := func(v reflect.Value) bool { return v.CanInt() && v.Int() < 0 }
		if !value.Convert(v.Type()).Equal(v) || isNegative(value) != isNegative(v) {
			abort.Errorf("%v does not fit in %v", v, typ)
		}
	case value.CanComplex() && (isInteger(v.Type()) || v.CanFloat()):
		value.SetComplex(complex(v.Convert(reflect.TypeFor[float64]()).Float(), 0))
	case !isInteger(typ) && v.Kind() != reflect.Slice && v.CanConvert(typ):
		value.Set(v.Convert(typ))
	default:
		abort.Errorf("the parameter takes %v, a slice of that or an array, not %v", typ, v.Type())
	}
	switch {
	case arg.isPointer || typ.Kind() > reflect.Float64:
		arg.tensor = uploadBytes(memoryOf(value))
	case value.CanInt():
		arg.source, arg.bits = fromNumber, uint64(value.Int())
	default:
		var bits [8]byte
		copy(bits[:], memoryOf(value))
		arg.source, arg.bits = fromNumber, binary.LittleEndian.Uint64(bits[:])
	}
}

// memoryOf returns the bytes of an addressable value.
func memoryOf(v reflect.Value) []byte {
	return unsafe.Slice((*byte)(v.Addr().UnsafePointer()), v.Type().Size())
}

func uploadBytes(data []byte) *lazy.Tensor {
	t := graph().Empty(kernel.U8, len(data))
	t.Write(0, data)
	return t
}

// broadcast prepares an argument for the shape of the items. Usually an item finds its element by a division and a
// remainder. The elements are repeated only for a pointer, or along an axis between two axes that the argument has.
func (arg *argument) broadcast(items []int) {
	total := count(items)
	arg.divisor = 1
	if arg.source != fromElement && arg.source != fromPosition ||
		arg.length == total && (arg.source == fromElement || !arg.isPointer) {
		return
	}
	missing := len(items) - len(arg.shape)
	first, end := 0, len(arg.shape)
	for end > 0 && arg.shape[end-1] == 1 {
		end--
	}
	for first < end && arg.shape[first] == 1 {
		first++
	}
	if !arg.isPointer && count(items[missing+first:missing+end]) == arg.length {
		arg.divisor = count(items[missing+end:])
		return
	}
	if arg.source == fromPosition {
		arg.source, arg.tensor = fromElement, arg.encodeArray(Arange(arg.length))
	}
	unit, size := kernel.U8, int(arg.element.Size())
	if size%wordSize == 0 {
		unit, size = kernel.U32, size/wordSize
	}
	arg.tensor = arg.tensor.Reinterpret(unit, slices.Concat(arg.shape, []int{size})...)
	arg.tensor, arg.length = arg.tensor.Expand(slices.Concat(items, []int{size})...), total
}

// These values have a meaning in the calling convention, which docs/reference/go-kernels.md describes.
const (
	sourceIsDetail   = 0
	sourceIsPosition = 1

	positionIsItem = 0
	positionIsZero = 1
)

// encode returns the two Wasm arguments that stand for one Go parameter. The source is the address of the elements, or
// a small number for an argument without memory. The detail is a value, a length, or the divisor and modulus by which
// an item finds its element.
func (arg *argument) encode(cells *cellLayout, items int) (source, detail kernel.Argument) {
	source.Type, detail.Type = kernel.I32Argument|kernel.FixedArgument, kernel.I64Argument
	if arg.tensor != nil && arg.tensor.Len() > 0 && !arg.isPointer {
		source.Type = kernel.InputArgument
	}
	switch {
	case arg.source == fromNumber:
		detail.Value = arg.bits
	case arg.source == fromCells:
		source.Value, detail.Value = uint64(cells.firstOf(arg.cells)), uint64(arg.cells.length)
	case arg.source == fromList && arg.cells != nil:
		detail.Value = uint64(cells.firstOf(arg.cells))
	case arg.source == fromAll:
		detail.Value = uint64(arg.length)
	case arg.length == items || arg.source == fromList:
		detail.Type, detail.Value = detail.Type|kernel.FixedArgument, positionIsItem
	case arg.length == 1:
		detail.Type, detail.Value = detail.Type|kernel.FixedArgument, positionIsZero
	default:
		detail.Value = uint64(arg.divisor)<<32 | uint64(arg.length)
	}
	if arg.source == fromPosition {
		source.Value = sourceIsPosition
	}
	return source, detail
}
