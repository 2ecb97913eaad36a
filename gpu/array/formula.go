package array

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"weak"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
)

// An operation on untyped floats computes in float32, although the program has not named that type. Such a result is
// rounded. It keeps its formula, from which it is computed again in float64 if it meets that type.
//
// A formula must not hold a large array, which would then be neither fused nor freed. Large results of constructors
// and of exact operations on them therefore have formulas too.

const (
	// maxDepth is the longest chain of operations that a formula holds.
	maxDepth = 1024
	// maxHeld is the number of large arrays without a formula, such as masks from data, that one chain may hold.
	maxHeld = 4
	// An array of up to maxSmallLen elements is not large.
	maxSmallLen = 1 << 12
)

var errRounded = errors.New("the array would become float64, but was computed in float32, which the program has not " +
	"named, and by too many steps to repeat; give the arrays that it starts from AsType(array.Float64), or accept " +
	"the rounding with AsType(array.Float32)")

// An operation computes an array from others. It must not capture an array, because a formula keeps it.
type operation func(operands []*Array) *Array

// A formula computes an array again, and does so in float64 if that is rounded.
type formula struct {
	depth atomic.Int32 // is beyond maxDepth if the operation has been dropped
	// held names each large array of the chain that has most. Formulas share the slice, so it never changes.
	held []weak.Pointer[lazy.Tensor]

	usage    atomic.Uint32 // see decisions.go
	hasJumps bool

	domain    *interval   // see guards.go
	guards    []*guard    // of the operands that are masks
	isWidened atomic.Bool // says that the program has the array in float64 too

	mu       sync.Mutex
	compute  operation
	operands []*formula
	// If the result is rounded, the first so many operands are values, which become float64.
	values    int
	isRounded bool
	value     *Array // replaces compute and operands once it is known
	// inFloat32 returns the array as the program has it. It is set with value, and computes at its first call.
	inFloat32 func() *Array
	deferred  int // bounds the chain of operations that this call repeats
}

// lostFormula returns the formula of a rounded array that cannot be computed again.
func lostFormula() *formula {
	f := new(formula)
	f.depth.Store(maxDepth + 1)
	return f
}

func (f *formula) isLost() bool { return f.depth.Load() > maxDepth }

// newFormula returns the formula of an operation, which is lost if it would exceed a limit.
func newFormula(compute operation, operands []*Array) *formula {
	f := &formula{compute: compute, operands: make([]*formula, len(operands))}
	var depth int32
	for i, a := range operands {
		if a.formula == nil {
			f.operands[i] = &formula{value: a.bare()}
			continue
		}
		f.operands[i] = a.formula
		depth = max(depth, a.formula.depth.Load())
		if len(a.formula.held) > len(f.held) {
			f.held = a.formula.held
		}
	}
	for _, a := range operands {
		if a.formula != nil || !a.isLarge() {
			continue
		}
		if large := weak.Make(a.re); !slices.Contains(f.held, large) {
			f.held = append(slices.Clip(f.held), large)
		}
	}
	if depth >= maxDepth || len(f.held) > maxHeld {
		return lostFormula()
	}
	f.depth.Store(depth + 1)
	return f
}

// evaluate computes the array once. It then drops the operands, so that only the program keeps intermediate results.
func (f *formula) evaluate() *Array {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isLost() {
		abort.On(errRounded)
	}
	f.isWidened.Store(true)
	if known := f.value; known != nil {
		if f.inFloat32 == nil {
			f.inFloat32 = func() *Array { return known }
		}
		return known
	}
	if f.hasJumps {
		f.use(usedInFloat64)
		f.operands[0].use(usedInFloat64)
	}
	operands := make([]*Array, len(f.operands))
	for i, operand := range f.operands {
		operands[i] = operand.evaluateBeside(f.guards)
	}
	f.deferFloat32()
	compute := f.compute
	if f.isRounded {
		compute = inFloat64(compute, f.values)
	}
	value := compute(operands)
	if f.domain != nil && value.failure() == nil {
		value = f.keptFinite(value, operands)
	}
	abort.On(value.failure())
	f.value, f.compute, f.operands, f.guards = value.bare(), nil, nil, nil
	f.depth.Store(0)
	return f.value
}

// deferFloat32 sets inFloat32 once the operands have been evaluated. Few formulas need its result.
func (f *formula) deferFloat32() {
	compute, sources := f.compute, make([]func() *Array, len(f.operands))
	for i, operand := range f.operands {
		sources[i] = operand.inFloat32
		f.deferred = max(f.deferred, operand.deferred+1)
	}
	f.inFloat32 = sync.OnceValue(func() *Array {
		operands := make([]*Array, len(sources))
		for i, source := range sources {
			operands[i] = source()
		}
		return compute(operands).bare()
	})
	if f.deferred > maxDepth {
		f.inFloat32()
		f.deferred = 0
	}
}

// noteWidened notes that a becomes float64. An untyped array has the digits for that without its formula.
func (a *Array) noteWidened() {
	if a.formula != nil && a.typing == untyped {
		a.formula.isWidened.Store(true)
	}
}

func (a *Array) isLarge() bool { return a.re.Len() > maxSmallLen && !a.re.IsConstant() }

// isNarrow reports whether t has parts of float32, and isWide whether it has parts of float64.
func (t DType) isNarrow() bool { return t == Float32 || t == Complex64 }
func (t DType) isWide() bool   { return t == Float64 || t == Complex128 }

// isFloats reports whether a holds real or complex floats, and is no Go number.
func (a *Array) isFloats() bool { return !a.dtype.isWhole() && a.typing != goNumber }

func (a *Array) isRounded() bool { return a.formula != nil && a.typing == typed && a.dtype.isNarrow() }

// isNamed reports whether a holds floats whose type comes from the program or its data.
func (a *Array) isNamed() bool {
	return a.typing == typed && !a.dtype.isWhole() && a.formula == nil && !a.isStepNumber
}

func (a *Array) isAnnotated() bool { return a.formula != nil || a.guard != nil || a.isStepNumber }

// bare returns a without its formulas, and without the mark of a step's number.
func (a *Array) bare() *Array {
	if !a.isAnnotated() {
		return a
	}
	return a.annotated(nil, false)
}

func (a *Array) annotated(f *formula, isStepNumber bool) *Array {
	b := *a
	b.formula, b.isStepNumber = f, isStepNumber
	b.guard = nil
	return &b
}

// widened returns a with the digits that it has in float64.
func (a *Array) widened() *Array {
	abort.On(a.failure())
	if a.isRounded() {
		return a.formula.evaluate()
	}
	a.noteWidened()
	return a.bare()
}

// inFloat64 returns an operation that gives float64 or complex128, for one that gives a rounded array.
func inFloat64(compute operation, values int) operation {
	return func(operands []*Array) *Array {
		hasFloats := slices.ContainsFunc(operands[:values], (*Array).isFloats)
		for i, a := range operands[:values] {
			if a.isFloats() || !hasFloats && i == 0 { // A function such as Sqrt gives float32 for small integers.
				operands[i] = a.as(typeOf(max(a.dtype.kind(), floatKind), 8))
			}
		}
		result := compute(operands)
		return result.as(result.dtype.widest())
	}
}
