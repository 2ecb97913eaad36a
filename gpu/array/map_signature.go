package array

import (
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A signature holds all that the calls of one kernel have in common.
type signature struct {
	name       string
	function   reflect.Value
	parameters []parameter
	// A row holds the results, of which the first few are the targets of the pointers, and then a counter for each list.
	results         []result
	pointers, lists int
	mutables        int // the number of accumulators and lists
	rowSize         int
	isDirect        bool // The row is exactly one result, whose numbers are real.

	spare    atomic.Pointer[[]argument] // zeroed
	hasRun   atomic.Bool
	estimate atomic.Uint32 // of an item's fuel, from the last launch
}

// A parameter describes what a kernel takes.
type parameter struct {
	typ       reflect.Type
	element   reflect.Type // of which an item gets one or all, or which a List takes
	source    source       // of an array, or of the only argument that fits
	isPointer bool
	elementLayout
	positions int // the most that an Iota may have
}

// A result locates one of a kernel's results within a row.
type result struct {
	elementLayout
	offset int
}

// signatures holds the *signature of each kernel by its code pointer. It does not name that type, whose method would
// make every module with arrays import the host function launch.
var signatures = sync.OnceValue(func() *signatureCache { return &signatureCache{of: map[uintptr]any{}} })

type signatureCache struct {
	sync.Mutex
	of map[uintptr]any
}

func signatureOf(kernel any) *signature {
	f := reflect.ValueOf(kernel)
	if f.Kind() != reflect.Func || f.IsNil() {
		abort.Errorf("the first argument is a function that is marked //idlemesh:kernel, not %T", kernel)
	}
	cache, code := signatures(), f.Pointer()
	cache.Lock()
	defer cache.Unlock()
	s, _ := cache.of[code].(*signature)
	if s == nil {
		s = newSignature(f)
		cache.of[code] = s
	}
	return s
}

// newSignature checks that f is a plain top-level function whose results arrays can hold, and lays out its row.
func newSignature(f reflect.Value) *signature {
	symbol := symbolOf(f)
	_, name, _ := strings.Cut(symbol[strings.LastIndexByte(symbol, '/')+1:], ".")
	if strings.ContainsAny(name, ".[") || f.Type().IsVariadic() {
		abort.Errorf("%s is a function literal, a method, generic or variadic; call it from a plain top-level function "+
			"that is marked //idlemesh:kernel", symbol)
	}
	s := &signature{name: strings.TrimPrefix(symbol, "main."), function: f}
	for typ := range f.Type().Ins() {
		s.addParameter(typ)
	}
	for typ := range f.Type().Outs() {
		s.addResult(typ)
	}
	s.rowSize += wordSize * s.lists
	s.isDirect = len(s.results) == 1 && s.results[0].size() == s.rowSize && s.results[0].dtype.kind() != complexKind
	return s
}

// countResults returns the number of results of a kernel, which may be invalid.
func countResults(function reflect.Type) int {
	n := function.NumOut()
	for typ := range function.Ins() {
		if typ.Kind() == reflect.Pointer {
			n++
		}
	}
	return n
}

func (s *signature) addParameter(typ reflect.Type) {
	p := parameter{typ: typ, element: typ, source: fromElement}
	zero := reflect.Zero(typ).Interface()
	switch list, isList := zero.(anyList); {
	case typ.Kind() == reflect.Pointer:
		p.element, p.isPointer = typ.Elem(), true
	case isList:
		p.element, p.source = list.elementType(), fromList
		s.lists++
	case typ.Implements(reflect.TypeFor[Accumulator]()):
		p.element, p.source = reflect.TypeFor[int64](), fromCells
	case typ.Kind() == reflect.Slice:
		p.element, p.source = typ.Elem(), fromAll
	case typ.Kind() == reflect.String:
		p.element, p.source = reflect.TypeFor[byte](), fromAll
	}
	if !isPlain(p.element) || p.source == fromList && p.element.Size() == 0 {
		abort.Errorf("argument %d of kernel %s: the parameter has the type %v; a kernel takes numbers, structs and arrays "+
			"of numbers, pointers to those, slices of those, strings, accumulators and lists", len(s.parameters)+1, s.name, typ)
	}
	p.elementLayout = layoutOf(p.element)
	if p.source >= fromCells {
		s.mutables++
	}
	if p.isPointer {
		s.addResult(p.element)
		s.pointers++
	}
	if isInteger(p.element) {
		p.positions = int(min(p.dtype.largest(), 1<<31)) + 1
	}
	s.parameters = append(s.parameters, p)
}

func (s *signature) addResult(typ reflect.Type) {
	if !isPlain(typ) || typ.Size() == 0 {
		abort.Errorf("kernel %s returns %v, which no array holds; return numbers, or arrays or structs of numbers",
			s.name, typ)
	}
	s.results = append(s.results, result{layoutOf(typ), s.rowSize})
	s.rowSize += ceilDiv(int(typ.Size()), wordSize) * wordSize
}

// Launch implements lazy.OwnKernel.
func (*signature) Launch(cmds []kernel.Command, requests []lazy.Request, times int) (faulted int, err error) {
	for i := range requests {
		requests[i].Estimate = requests[i].Kernel.(*signature).estimate.Load()
	}
	faulted, err = launchList(cmds, requests, times)
	for i := range requests {
		requests[i].Kernel.(*signature).estimate.Store(requests[i].Estimate)
	}
	return faulted, err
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
