//go:build !wasip1

package array

import (
	"encoding/binary"
	"fmt"
	"path"
	"reflect"
	"runtime"
	"strings"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

// This file does outside the sandbox what the host and the translated kernel do within it.

// isDeferred says whether Map returns before its items have run.
const isDeferred = false

func launchList(cmds []kernel.Command, requests []lazy.Request, times int) (faulted int, err error) {
	faulted = -1
	var fault error
	err = abort.Catch(func() {
		for repetition := 0; repetition < times && fault == nil; repetition++ {
			next := 0
			for _, c := range cmds {
				if c.Op != kernel.Launch {
					c.Advance(uint64(repetition))
					_, err := guest.Device{}.Submit([]kernel.Command{c})
					abort.On(err)
					continue
				}
				if fault == nil {
					r := &requests[next]
					faulted, fault = next, r.Kernel.(*signature).runItems(&r.Map)
				}
				next++
			}
		}
	})
	if err != nil || fault == nil {
		return -1, err
	}
	return faulted, fault
}

// download returns a copy of some device memory, which is aligned for every type.
func download(b kernel.Buffer, offset uint64, size int) []byte {
	data := alignedBytes(size)
	if size > 0 {
		abort.On(guest.Device{}.Read(b, offset, data))
	}
	return data
}

// An itemRunner calls a Go function for the items of one request.
type itemRunner struct {
	*signature
	request *kernel.Map
	cells   []byte
	row     []byte // of the current item
}

// runItems calls the function for one item after the other, and returns the first panic.
func (s *signature) runItems(m *kernel.Map) error {
	r := &itemRunner{signature: s, request: m}
	r.cells = download(m.Cells.Buffer, m.Cells.Offset, cellSize*int(m.CellCount()))
	rows := download(m.Rows.Buffer, m.Rows.Offset, int(m.Items)*s.rowSize)
	if !m.KeepsRows {
		clear(rows)
	}
	getters, in := r.getters(), make([]reflect.Value, len(s.parameters))
	for item := range int(m.Items) {
		r.row = rows[item*s.rowSize:][:s.rowSize]
		for i, get := range getters {
			in[i] = get(item)
		}
		if err := r.call(item, in); err != nil {
			return err
		}
	}
	for at, data := range map[kernel.Operand][]byte{m.Rows: rows, m.Cells: r.cells} {
		if len(data) > 0 {
			abort.On(guest.Device{}.Write(at.Buffer, at.Offset, data))
		}
	}
	return nil
}

// getters returns the functions that give an item its values of the parameters.
func (r *itemRunner) getters() (all []func(item int) reflect.Value) {
	pointers, counter := r.results, r.rowSize-wordSize*r.lists
	for i := range r.parameters {
		p, source, detail := &r.parameters[i], r.request.Arguments[2*i], r.request.Arguments[2*i+1].Value
		data := download(source.Buffer, source.Value, int(source.Size))
		switch {
		case p.isPointer:
			all, pointers = append(all, r.pointer(p, pointers[0].offset)), pointers[1:]
		case p.source == fromList:
			all, counter = append(all, r.list(p, reinterpret[int32](data), int(detail), counter)), counter+wordSize
		case p.source == fromElement && (source.Type == kernel.InputArgument || source.Value == sourceIsPosition):
			all = append(all, element(p, data, detail))
		default:
			value := r.uniform(p, data, int(source.Value), detail)
			all = append(all, func(int) reflect.Value { return value })
		}
	}
	return all
}

func (r *itemRunner) pointer(p *parameter, offset int) func(int) reflect.Value {
	return func(int) reflect.Value {
		target := reflect.New(p.element)
		copy(memoryOf(target.Elem()), r.row[offset:])
		return target.Convert(p.typ)
	}
}

// list returns the getter of a List. The items only count their rows if there are no starts.
func (r *itemRunner) list(p *parameter, starts []int32, firstCell, counter int) func(int) reflect.Value {
	return func(item int) reflect.Value {
		return reflect.ValueOf(reflect.Zero(p.typ).Interface().(anyList).appendingTo(func(row []byte) {
			n := binary.LittleEndian.Uint32(r.row[counter:])
			binary.LittleEndian.PutUint32(r.row[counter:], n+1)
			if len(starts) > 0 {
				copy(r.cells[cellSize*firstCell+(int(starts[item])+int(n))*len(row):], row)
			}
		}))
	}
}

// element returns the getter of an element, or of a position if there are no elements.
func element(p *parameter, data []byte, broadcast uint64) func(int) reflect.Value {
	return func(item int) reflect.Value {
		switch broadcast {
		case positionIsItem:
		case positionIsZero:
			item = 0
		default:
			item = item / int(broadcast>>32) % int(uint32(broadcast))
		}
		if len(data) == 0 {
			return reflect.ValueOf(item).Convert(p.typ)
		}
		return reflect.NewAt(p.typ, unsafe.Pointer(&data[item*int(p.typ.Size())])).Elem()
	}
}

// uniform returns a value that all items share.
func (r *itemRunner) uniform(p *parameter, data []byte, source int, detail uint64) reflect.Value {
	switch {
	case p.source == fromCells:
		accumulator := reflect.Zero(p.typ).Interface().(Accumulator)
		before := [...]uint32{0, r.request.Sums, r.request.Sums + r.request.Minima}[accumulator.list()]
		part := reinterpret[int64](r.cells)[int(before)+source:][:detail]
		return reflect.ValueOf(accumulator.over(&cells{since: never, length: len(part), host: part}))
	case p.typ.Kind() == reflect.String:
		return reflect.ValueOf(string(data)).Convert(p.typ)
	case p.source == fromAll:
		return reflect.SliceAt(p.element, unsafe.Pointer(unsafe.SliceData(data)), int(detail))
	}
	return reflect.NewAt(p.typ, unsafe.Pointer(&detail)).Elem()
}

// call runs one item, and stores its results in its row.
func (r *itemRunner) call(item int, in []reflect.Value) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("kernel %s: item %d: %s: %v", r.name, item, panicLine(), cause)
		}
	}()
	out, results := r.function.Call(in), r.results
	store := func(value reflect.Value) {
		copied := reflect.New(value.Type()).Elem()
		copied.Set(value)
		copy(r.row[results[0].offset:], memoryOf(copied))
		results = results[1:]
	}
	for i, p := range r.parameters {
		if p.isPointer {
			store(in[i].Elem())
		}
	}
	for _, value := range out {
		store(value)
	}
	return nil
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
