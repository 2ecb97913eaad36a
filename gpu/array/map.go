package array

import (
	"math"
	"reflect"
	"runtime"
	"slices"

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
//   - A pointer to one of those takes the same. Its final value is a result, which precedes those that are returned.
//   - A slice or a string takes an array, a Go slice or a string, all of which every item can read.
//   - An [Accumulator] or a [List] takes itself.
//
// The shapes of the first three kinds broadcast to that of the items. An array is converted to its parameter's type
// unless that would truncate a float, and integers must fit. A kernel without a result gives an array that carries only
// the error.
//
// Like other operations, Map runs when a value is read. If an item panics or does not end, the error names it and its
// line, and also fails the Maps that were called between this one and that read. A Map that fails also fails its
// accumulators and lists, and it fails the job unless some call returns its error.
//
// Outside the sandbox, Map calls the function itself at once, so "go test" and debuggers work.
func Map(kernel any, args ...any) *Array {
	site := callSite{op: "Map"}
	runtime.Callers(2, site.counter[:])
	result := try(func() *Array {
		m := mapping{signature: signatureOf(kernel), site: site}
		defer m.release()
		if n := len(m.results); n > 1 {
			abort.Errorf("kernel %s has %d results; use MapAll", m.name, n)
		}
		rows := m.run(args)
		m.commit()
		if len(m.results) == 0 {
			return newArray(Bool, rows)
		}
		return m.extract(rows, 0)
	})
	if result.err == nil {
		return result
	}
	for _, m := range mutablesIn(args) {
		m.fail(result.err)
	}
	return failedForGood(result.err)
}

// mutablesIn returns the accumulators and lists among some arguments.
func mutablesIn(args []any) (all []*mutable) {
	for _, x := range args {
		switch x := x.(type) {
		case Accumulator:
			if x.state() != nil {
				all = append(all, &x.state().mutable)
			}
		case anyList:
			if x.state() != nil {
				all = append(all, &x.state().mutable)
			}
		}
	}
	return all
}

// MapAll runs a kernel with any number of results, waits for it, and returns an array for each result. With an error,
// each of those is a failed array, and the accumulators are unchanged. [Map] describes kernels and their arguments.
func MapAll(kernel any, args ...any) (results []*Array, err error) {
	m := mapping{site: callSite{op: "MapAll"}}
	runtime.Callers(2, m.site.counter[:])
	err = catch(func() {
		m.signature = signatureOf(kernel)
		defer m.release()
		rows := m.run(args)
		abort.On(rows.Err())
		m.commit()
		for i := range m.results {
			results = append(results, m.extract(rows, i))
		}
	})
	if f := reflect.ValueOf(kernel); err != nil && f.Kind() == reflect.Func {
		results = slices.Repeat([]*Array{failed(err)}, countResults(f.Type()))
	}
	return results, err
}

const (
	wordSize = 4
	// fuelPerElement is about what an item uses in the time that an elementwise operation takes for an element.
	fuelPerElement = 32
)

// Positions is the result of Iota.
type Positions struct{ shape []int }

// Iota returns an argument for an integer parameter of a kernel. It stands for Arange(n).Reshape(shape...), and takes
// no memory. Iota(height, 1) and Iota(width) give each pixel its row and its column.
func Iota(shape ...int) Positions { return Positions{slices.Clone(shape)} }

// A mapping is one call of Map.
type mapping struct {
	*signature
	site      callSite
	arguments []argument
	borrowed  *[]argument
	shape     []int // of the items
	cells     cellLayout
	changed   *lazy.Tensor // the cells after the call
}

// run converts and broadcasts the arguments, and launches the kernel. It returns the rows, in which each item has
// stored its results.
func (m *mapping) run(args []any) *lazy.Tensor {
	if len(args) != len(m.parameters) {
		abort.Errorf("kernel %s takes %d arguments, not %d", m.name, len(m.parameters), len(args))
	}
	m.take(args)
	if count(m.shape) == 0 {
		dtype, shape := m.rowsType()
		return graph().Zeros(dtype, shape...)
	}
	for i := range m.arguments {
		m.arguments[i].broadcast(m.shape)
	}
	if m.lists > 0 {
		m.countRows()
	}
	rows := m.launch()
	tell(func(w *watch) {
		w.hasLaunch = true
		if rows.IsTraced() {
			w.launches = append(w.launches, rows)
		}
	})
	// The first call tells how long an item takes, and so how much work the graph may gather.
	if !m.hasRun.Swap(true) || !isDeferred {
		abort.On(rows.Err())
	}
	return rows
}

// take checks the arguments, and finds the shape of the items.
func (m *mapping) take(args []any) {
	for _, x := range args {
		if a, ok := x.(*Array); ok {
			abort.On(a.failure())
		}
	}
	if m.mutables > 0 {
		for _, shared := range mutablesIn(args) {
			abort.On(shared.err)
		}
	}
	args = guardedArguments(m.parameters, args)
	if spare := m.spare.Swap(nil); spare != nil {
		m.arguments, m.borrowed = *spare, spare
	} else {
		m.arguments = make([]argument, len(args))
		m.borrowed = new(m.arguments)
	}
	i := 0
	if err := abort.Catch(func() {
		for ; i < len(args); i++ {
			arg := &m.arguments[i]
			arg.take(&m.parameters[i], args[i])
			if len(m.shape) == 0 {
				m.shape = arg.shape
			} else if len(arg.shape) > 0 && !slices.Equal(m.shape, arg.shape) {
				m.shape = host.Broadcast(m.shape, arg.shape)
			}
			if arg.source == fromCells {
				m.cells.add(arg.cells)
			}
			if arg.list != nil && slices.ContainsFunc(m.arguments[:i], func(a argument) bool { return a.list == arg.list }) {
				abort.Errorf("the list is also an earlier argument; pass it once")
			}
		}
	}); err != nil {
		abort.Errorf("argument %d of kernel %s: %w", i+1, m.name, err)
	}
}

// release leaves the memory of the arguments to the kernel's next call.
func (m *mapping) release() {
	clear(m.arguments)
	if m.borrowed != nil {
		m.spare.Store(m.borrowed)
	}
}

// rowsType returns the type and the shape of the rows. If they hold just one result, they are its elements.
func (m *mapping) rowsType() (kernel.DType, []int) {
	switch {
	case m.rowSize == 0:
		return kernel.U8, nil
	case m.isDirect:
		r := &m.results[0]
		if len(r.axes) == 0 {
			return r.dtype.storage(), m.shape
		}
		return r.dtype.storage(), slices.Concat(m.shape, r.axes)
	}
	return kernel.U32, []int{count(m.shape), m.rowSize / wordSize}
}

// A placedPlan saves a launch an allocation.
type placedPlan struct {
	lazy.LaunchPlan
	callSite
}

// launch adds the launch to the graph, and returns its rows.
func (m *mapping) launch() *lazy.Tensor {
	items, placed := count(m.shape), &placedPlan{callSite: m.site}
	call := &placed.LaunchPlan
	call.Kernel, call.Origin = m.signature, &placed.callSite
	call.Items, call.RowSize, call.KeepsRows = uint32(items), uint32(m.rowSize), m.pointers > 0
	call.Work = items * (1 + int(m.estimate.Load())/fuelPerElement)
	call.Arguments = make([]kernel.Argument, 0, 2*len(m.arguments))
	tensors := make([]*lazy.Tensor, 0, 8) // A constant capacity keeps it off the heap.
	for i := range m.arguments {
		arg := &m.arguments[i]
		source, detail := arg.encode(&m.cells, items)
		call.Arguments = append(call.Arguments, source, detail)
		if source.Type == kernel.InputArgument {
			tensors = append(tensors, arg.tensor)
		}
	}
	if call.KeepsRows {
		tensors = append(tensors, m.firstRows())
	}
	dtype, shape := m.rowsType()
	cells := m.cells.join(&call.Map)
	if cells == nil {
		return graph().Launch(call, dtype, shape, tensors...)
	}
	rows, changed := graph().LaunchWithCells(call, dtype, shape, cells, tensors...)
	m.changed = changed
	return rows
}

// firstRows returns the bytes with which the rows start: the targets of the pointers, and zeros.
func (m *mapping) firstRows() *lazy.Tensor {
	items, parts, end := count(m.shape), []*lazy.Tensor{}, 0
	for i := range m.arguments {
		if arg := &m.arguments[i]; arg.isPointer && m.isDirect {
			return arg.tensor
		} else if arg.isPointer {
			r := m.results[len(parts)/2]
			parts = append(parts, graph().Zeros(kernel.U8, items, r.offset-end))
			parts = append(parts, arg.tensor.Reinterpret(kernel.U8, items, r.size()))
			end = r.offset + r.size()
		}
	}
	return lazy.Concat(1, append(parts, graph().Zeros(kernel.U8, items, m.rowSize-end))...)
}

// countRows runs the items without any effect, and learns how many rows each appends to each list. It then gives the
// lists the cells that take those rows.
func (m *mapping) countRows() {
	noteEffect(always)
	rows, counter := m.launch(), m.rowSize/wordSize-m.lists
	for i := range m.arguments {
		arg := &m.arguments[i]
		if arg.source != fromList {
			continue
		}
		counts := newArray(Uint32, rows.Range(1, counter, counter+1)).Reshape(-1).as(Int64)
		ends := counts.CumSum(0)
		total := ends.At(-1).readAs[int64](0, 1)[0]
		if total > math.MaxInt32/int64(arg.element.Size()) {
			abort.Errorf("kernel %s appends %d rows to argument %d, which exceed 2 GiB", m.name, total, i+1)
		}
		arg.length, arg.tensor = int(total), ends.Sub(counts).as(Int32).tensor()
		arg.cells = &cells{since: never, length: ceilDiv(int(total)*int(arg.element.Size()), cellSize)}
		m.cells.add(arg.cells)
		counter++
	}
}

// commit gives the accumulators and the lists what the items have made of them.
func (m *mapping) commit() {
	if m.changed == nil {
		return
	}
	m.cells.commit(m.changed)
	for i := range m.arguments {
		if arg := &m.arguments[i]; arg.source == fromList && arg.length > 0 {
			size := int(arg.element.Size())
			arg.list.parts = append(arg.list.parts, arg.cells.tensor().Reinterpret(kernel.U8, arg.length, size))
		}
	}
}

// extract returns the array of one result.
func (m *mapping) extract(rows *lazy.Tensor, index int) *Array {
	r := &m.results[index]
	if m.isDirect {
		return newArray(r.dtype, rows)
	}
	columns := rows.Range(1, r.offset/wordSize, ceilDiv(r.offset+r.size(), wordSize))
	return r.decode(columns, slices.Concat(m.shape, r.axes))
}
