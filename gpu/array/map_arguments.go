package array

import (
	"math"
	"reflect"
	"slices"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
)

// A source says where the items get a parameter's value.
type source int

const (
	fromNumber   source = iota // All get the same number.
	fromPosition               // Each gets its position.
	fromElement                // Each gets the element at its position.
	fromAll                    // All get all elements.
	fromCells
)

// An argument is what the caller of Map has passed for one parameter of the kernel.
type argument struct {
	parameter reflect.Type
	source    source
	shape     []int // is broadcast to the shape of the items
	number    reflect.Value

	// The elements are laid out as in Go, either in the module or on the device.
	data   []byte
	tensor *lazy.Tensor
	length int

	// An item's position is item / divisor % length.
	divisor int

	cells           []int64
	list, firstCell int
}

// newArgument checks that x suits a kernel parameter of the given type, and decides how the items get their value: as
// accumulator cells, one element each, a whole slice, their position, or one shared value.
func newArgument(parameter reflect.Type, x any) *argument {
	arg := &argument{parameter: parameter}
	v := reflect.ValueOf(x)
	if _, _, isAccumulator := cellsOf(reflect.Zero(parameter).Interface()); isAccumulator {
		if reflect.TypeOf(x) != parameter {
			abort.Errorf("the parameter takes %v, not %T", parameter, x)
		}
		arg.source = fromCells
		arg.cells, arg.list, _ = cellsOf(x)
		return arg
	}
	element := parameter
	arg.source = fromElement
	if parameter.Kind() == reflect.Slice {
		element, arg.source = parameter.Elem(), fromAll
	} else if parameter.Kind() == reflect.String {
		element, arg.source = reflect.TypeFor[byte](), fromAll
	}
	if !isPlain(element) {
		abort.Errorf("the parameter has the type %v; a kernel takes numbers, structs and arrays of numbers, slices of "+
			"those, strings, and Sums, Minima and Maxima", parameter)
	}
	a, isArray := x.(*Array)
	index, isIndex := x.(Positions)
	switch {
	case isArray:
		arg.takeArray(a, element)
	case isIndex && isInteger(parameter) && dtypeOfGo(parameter).limits().contains(between(0, count(index.shape)-1)):
		arg.source, arg.shape = fromPosition, index.shape
	case isIndex:
		abort.Errorf("an Iota needs an integer parameter that holds its %d positions, not %v", count(index.shape), parameter)
	case v.Kind() == reflect.String && arg.source == fromAll && element.Kind() == reflect.Uint8:
		arg.data, arg.shape = []byte(v.String()), []int{v.Len()}
	case v.Kind() == reflect.Slice && v.Type().Elem() == element:
		arg.data, arg.shape = unsafe.Slice((*byte)(v.UnsafePointer()), v.Len()*int(element.Size())), []int{v.Len()}
	case arg.source == fromAll:
		abort.Errorf("the parameter takes %v or an array, not %T", parameter, x)
	default:
		arg.takeValue(v)
	}
	arg.length = count(arg.shape)
	if arg.source == fromAll {
		arg.shape = nil
		if arg.length == math.MaxInt32 { // The translator relies on this limit.
			abort.Errorf("a slice has fewer than 2^31-1 elements")
		}
	}
	return arg
}

func (arg *argument) takeArray(a *Array, element reflect.Type) {
	layout, ok := layoutOf(element)
	if !ok {
		abort.Errorf("no array holds %v, whose numbers have several types; pass a Go value or slice", element)
	}
	if element.Kind() == reflect.Complex128 && !a.isReal() {
		a = Stack(-1, a.Real(), a.Imag())
	}
	outer := a.rank() - len(layout.axes)
	if outer < 0 || !slices.Equal(a.shape()[outer:], layout.axes) {
		abort.Errorf("%v needs an array whose shape ends with %v, not one of shape %v", element, layout.axes, a.shape())
	}
	arg.tensor, arg.shape = layout.encode(a), a.shape()[:outer]
}

// takeValue stores a single Go value, which every item gets.
func (arg *argument) takeValue(v reflect.Value) {
	value := reflect.New(arg.parameter).Elem()
	switch {
	case !v.IsValid():
		abort.Errorf("the parameter takes %v or an array, not nil", arg.parameter)
	case isInteger(arg.parameter) && isInteger(v.Type()):
		value.Set(v.Convert(arg.parameter))
		isNegative := func(v reflect.Value) bool { return v.CanInt() && v.Int() < 0 }
		if !value.Convert(v.Type()).Equal(v) || isNegative(value) != isNegative(v) {
			abort.Errorf("%v does not fit in %v", v, arg.parameter)
		}
	case value.CanComplex() && (isInteger(v.Type()) || v.CanFloat()):
		value.SetComplex(complex(v.Convert(reflect.TypeFor[float64]()).Float(), 0))
	case !isInteger(arg.parameter) && v.Kind() != reflect.Slice && v.CanConvert(arg.parameter):
		value.Set(v.Convert(arg.parameter))
	default:
		abort.Errorf("the parameter takes %v, a slice of that or an array, not %v", arg.parameter, v.Type())
	}
	if isInteger(arg.parameter) || value.CanFloat() || value.Kind() == reflect.Bool {
		arg.source, arg.number = fromNumber, value
	} else {
		arg.data = memoryOf(value)
	}
}

// memoryOf returns the bytes of an addressable value.
func memoryOf(v reflect.Value) []byte {
	return unsafe.Slice((*byte)(v.Addr().UnsafePointer()), v.Type().Size())
}

// broadcast prepares an argument for the shape of the items. Usually an item finds its element by a division and a
// remainder. The elements are copied out only if the argument repeats along an axis between two axes that it has.
func (arg *argument) broadcast(items []int) {
	if arg.source != fromElement && arg.source != fromPosition {
		return
	}
	shape := slices.Concat(slices.Repeat([]int{1}, len(items)-len(arg.shape)), arg.shape)
	first, end := 0, len(shape)
	for end > 0 && shape[end-1] == 1 {
		end--
	}
	for first < end && shape[first] == 1 {
		first++
	}
	arg.divisor = count(items[end:])
	if count(items[first:end]) == arg.length {
		return
	}
	if arg.source == fromPosition {
		arg.source = fromElement
		arg.takeArray(Arange(arg.length), arg.parameter)
	}
	size, elements := int(arg.parameter.Size()), arg.bytes()
	expanded := make([]byte, 0, count(items)*size)
	for _, position := range Arange(arg.length).Reshape(shape...).BroadcastTo(items...).readAs[int32](0, count(items)) {
		expanded = append(expanded, elements[int(position)*size:][:size]...)
	}
	arg.data, arg.tensor, arg.length, arg.divisor = expanded, nil, count(items), 1
}

// bytes returns a copy of the elements, which is aligned for every type.
func (arg *argument) bytes() []byte {
	if arg.tensor == nil {
		data := alignedBytes(len(arg.data))
		copy(data, arg.data)
		return data
	}
	data := alignedBytes(sizeOf(arg.tensor))
	arg.tensor.Read(0, data)
	return data
}

func sizeOf(t *lazy.Tensor) int { return t.Len() * t.DType().ElementSize() }
