package array

import (
	"reflect"
	"runtime"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// Map runs a kernel on the device, once for each element of its arguments, and returns the array of its results. A
// kernel is a top-level function with the comment //idlemesh:kernel, which meshctl translates during the build:
//
//	//idlemesh:kernel
//	func steps(n int64) (count int32) {
//		for ; n > 1; count++ { … }
//		return count
//	}
//
//	counts := array.Map(steps, array.Iota(1000))
//
// Each run is an item. What an argument may be follows from the type of its parameter:
//
//   - A number takes an array, an [Iota] or a Go slice, of which each item gets one element, or a Go number.
//   - An array or a struct of numbers takes the same, with its elements or fields in the last axes of an array.
//   - A slice or a string takes an array, a Go slice or a string, all of which every item can read.
//   - [Sums], [Minima] and [Maxima] take themselves.
//
// The shapes of the first two kinds broadcast to that of the items. An array is converted to its parameter's type
// unless that would truncate a float, and integers must fit.
//
// Map waits for the device. If an item panics or does not end, the error names it and its line. Outside the sandbox,
// Map calls the function itself, so "go test" and debuggers work.
func Map(kernel any, args ...any) *Array {
	return try(func() *Array {
		m := newMapping(kernel)
		if n := m.function.Type().NumOut(); n != 1 {
			abort.Errorf("kernel %s has %d results; use MapAll", m.name, n)
		}
		return m.run(args)[0]
	})
}

// MapAll runs a kernel with any number of results, including none, and returns an array for each result. With an error,
// each of those is a failed array. [Map] describes kernels and their arguments.
func MapAll(kernel any, args ...any) (results []*Array, err error) {
	err = catch(func() { results = newMapping(kernel).run(args) })
	if f := reflect.ValueOf(kernel); err != nil && f.Kind() == reflect.Func {
		results = slices.Repeat([]*Array{{err: err}}, f.Type().NumOut())
	}
	return results, err
}

const wordSize = 4

// Positions is the result of Iota.
type Positions struct{ shape []int }

// Iota returns an argument for an integer parameter of a kernel. It stands for Arange(n).Reshape(shape...), and takes
// no memory. Iota(height, 1) and Iota(width) give each pixel its row and its column.
func Iota(shape ...int) Positions { return Positions{slices.Clone(shape)} }

// A mapping is one call of Map: an own kernel with its arguments and the layout of its results.
type mapping struct {
	name      string
	function  reflect.Value
	arguments []*argument
	shape     []int // of the items
	results   []result
	rowSize   int
	// cells has one list for each type of accumulator, which concatenates the cells of all arguments of that type.
	cells [listCount][]int64
}

// A result locates one return value of the kernel within a row, the bytes in which an item stores all its results.
type result struct {
	elementLayout
	offset int
}

// newMapping checks that kernel is a plain top-level function whose results arrays can hold, and lays out the results.
func newMapping(kernel any) *mapping {
	f := reflect.ValueOf(kernel)
	if f.Kind() != reflect.Func || f.IsNil() {
		abort.Errorf("the first argument is a function that is marked //idlemesh:kernel, not %T", kernel)
	}
	symbol := symbolOf(f)
	_, name, _ := strings.Cut(symbol[strings.LastIndexByte(symbol, '/')+1:], ".")
	if strings.ContainsAny(name, ".[") || f.Type().IsVariadic() {
		abort.Errorf("%s is a function literal, a method, generic or variadic; call it from a plain top-level function "+
			"that is marked //idlemesh:kernel", symbol)
	}
	m := &mapping{name: strings.TrimPrefix(symbol, "main."), function: f}
	for typ := range f.Type().Outs() {
		layout, ok := layoutOf(typ)
		if !ok {
			abort.Errorf("kernel %s returns %v, which no array holds; return numbers, or arrays or structs whose numbers "+
				"all have one type", m.name, typ)
		}
		m.results = append(m.results, result{layout, m.rowSize})
		m.rowSize += ceilDiv(int(typ.Size()), wordSize) * wordSize
	}
	return m
}

// symbolOf returns the name of a function. It avoids runtime.FuncForPC, which names the callee if the function begins
// with an inlined call.
func symbolOf(function reflect.Value) string {
	frames := runtime.CallersFrames([]uintptr{function.Pointer(), 0}) // Outer frames appear only if another PC follows.
	for {
		frame, more := frames.Next()
		if frame.Func != nil || !more {
			return frame.Function
		}
	}
}

// run converts and broadcasts the arguments, launches the kernel, copies the accumulators back to the caller, and
// returns an array for each of the kernel's results.
func (m *mapping) run(args []any) (results []*Array) {
	typ := m.function.Type()
	if len(args) != typ.NumIn() {
		abort.Errorf("kernel %s takes %d arguments, not %d", m.name, typ.NumIn(), len(args))
	}
	for i, x := range args {
		if a, ok := x.(*Array); ok {
			abort.On(a.Err())
		}
		if err := abort.Catch(func() { m.addArgument(typ.In(i), x) }); err != nil {
			abort.Errorf("argument %d of kernel %s: %w", i+1, m.name, err)
		}
	}
	items := count(m.shape)
	rows := graph().Empty(kernel.U32, items, m.rowSize/wordSize)
	if items > 0 {
		for _, arg := range m.arguments {
			arg.broadcast(m.shape)
		}
		m.launch(rows)
	}
	for _, arg := range m.arguments {
		copy(arg.cells, m.cells[arg.list][arg.firstCell:])
	}
	for _, r := range m.results {
		results = append(results, r.extract(rows, m.shape))
	}
	return results
}

// addArgument adds the argument x for the next parameter, and broadcasts the shape of the items with its shape. An
// accumulator that is passed twice shares one range of cells.
func (m *mapping) addArgument(parameter reflect.Type, x any) {
	arg := newArgument(parameter, x)
	m.shape = host.Broadcast(m.shape, arg.shape)
	if arg.source == fromCells {
		same := slices.IndexFunc(m.arguments, func(other *argument) bool {
			return len(arg.cells) > 0 && len(other.cells) > 0 && &arg.cells[0] == &other.cells[0]
		})
		if same >= 0 {
			arg.firstCell = m.arguments[same].firstCell
		} else {
			arg.firstCell = len(m.cells[arg.list])
			m.cells[arg.list] = append(m.cells[arg.list], arg.cells...)
		}
	}
	m.arguments = append(m.arguments, arg)
}

// extract returns the array of one return value, given the result rows of all items and the items' shape.
func (r result) extract(rows *lazy.Tensor, items []int) *Array {
	columns := rows.Range(1, r.offset/wordSize, ceilDiv(r.offset+r.size(), wordSize))
	return r.decode(columns, slices.Concat(items, r.axes))
}
