//go:build !wasip1

package array

import (
	"fmt"
	"path"
	"reflect"
	"runtime"
	"strings"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
)

// launch calls the Go function for one item after the other.
func (m *mapping) launch(rows *lazy.Tensor) {
	var getters []func(item int) reflect.Value
	for _, arg := range m.arguments {
		getters = append(getters, m.getter(arg))
	}
	items := count(m.shape)
	data, in := make([]byte, items*m.rowSize), make([]reflect.Value, len(getters))
	var out []reflect.Value
	for typ := range m.function.Type().Outs() {
		out = append(out, reflect.New(typ).Elem())
	}
	for item := range items {
		for i, get := range getters {
			in[i] = get(item)
		}
		for i, value := range m.call(item, in) {
			out[i].Set(value)
			copy(data[item*m.rowSize+m.results[i].offset:], memoryOf(out[i]))
		}
	}
	rows.Write(0, data)
}

// getter returns the function that gives an item its value of a parameter.
func (m *mapping) getter(arg *argument) func(item int) reflect.Value {
	data := arg.bytes()
	start := unsafe.Pointer(unsafe.SliceData(data))
	value := arg.number
	switch arg.source {
	case fromPosition:
		return func(item int) reflect.Value {
			return reflect.ValueOf(item / arg.divisor % arg.length).Convert(arg.parameter)
		}
	case fromElement:
		elements := reflect.SliceAt(arg.parameter, start, arg.length)
		return func(item int) reflect.Value { return elements.Index(item / arg.divisor % arg.length) }
	case fromAll:
		if arg.parameter.Kind() == reflect.String {
			value = reflect.ValueOf(string(data[:arg.length])).Convert(arg.parameter)
		} else {
			value = reflect.SliceAt(arg.parameter.Elem(), start, arg.length)
		}
	case fromCells:
		cells := m.cells[arg.list][arg.firstCell:][:len(arg.cells)]
		value = reflect.ValueOf([...]any{Sums{cells}, Minima{cells}, Maxima{cells}}[arg.list])
	}
	return func(int) reflect.Value { return value }
}

func (m *mapping) call(item int, in []reflect.Value) []reflect.Value {
	defer func() {
		if r := recover(); r != nil {
			abort.Errorf("kernel %s: item %d: %s: %v", m.name, item, panicLine(), r)
		}
	}()
	return m.function.Call(in)
}

// panicLine returns the line of the current panic, outside this package and the standard library.
func panicLine() string {
	const maxDepth = 64
	counters := make([]uintptr, maxDepth)
	frames := runtime.CallersFrames(counters[:runtime.Callers(0, counters)])
	libraries := []string{"runtime.", "math.", "math/", reflect.TypeFor[Error]().PkgPath() + "."}
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		isLibrary := false
		for _, prefix := range libraries {
			isLibrary = isLibrary || strings.HasPrefix(frame.Function, prefix)
		}
		if !isLibrary {
			return fmt.Sprintf("%s:%d", path.Base(frame.File), frame.Line)
		}
	}
	return "?"
}
