package array

import (
	"errors"
	"math"
	"slices"
	"sync"

	"idlemesh/gpu/internal/runner/abort"
)

// A mask keeps what float32 has decided, so r > 0 may hold where r is negative in float64. This file keeps that from
// giving NaN. A function that is computed again stays finite wherever it was, however the program guards it. For a
// function that first runs in float64, the selection by the mask corrects or refuses the disputed elements. A mask
// passes its guard on to what the program makes of it, such as another shape or positions.

var errDisputedMask = errors.New("the mask was computed in float32, which the program has not named, and selects " +
	"an element that it would exclude in float64; give the arrays that it starts from AsType(array.Float64), or " +
	"accept the rounding with AsType(array.Float32)")

const (
	// maxComparisons is the number of comparisons that a guard remembers.
	maxComparisons = 64
	// epsilon is the least relative step that changes every float64.
	epsilon = 0x1p-52
	// negligible is a share of an array's largest element that the rounding errors of float64 hardly exceed.
	negligible = 0x1p-46
	// nearness is a relative distance that the rounding errors of float32 hardly exceed.
	nearness = 0x1p-12
)

// withDomain marks the new array a as the result of a function that may not be finite at or beyond two limits of its
// first argument.
func (a *Array) withDomain(low, high float64) *Array {
	if a.isRounded() && !a.formula.isLost() {
		a.formula.domain = &interval{low, high}
	}
	return a
}

// keptFinite returns the value of f, but replaces the elements that are finite only in float32. They get the function's
// value at the limit of its domain, or else their value in float32.
func (f *formula) keptFinite(value *Array, operands []*Array) *Array {
	narrow := f.inFloat32().as(value.dtype)
	substitute := narrow
	if value.isReal() && !math.IsInf(f.domain.low, 0) {
		operands[0] = operands[0].as(Float64).Clip(f.domain.low, f.domain.high)
		atLimit := f.compute(operands)
		substitute = choose(atLimit.IsFinite(), atLimit, narrow)
	}
	return choose(value.IsFinite().Or(narrow.IsFinite().Not()), value, substitute)
}

// A guard describes a mask that comes from comparing unnamed floats in float32. An element of the mask is disputed if
// float64 would decide it otherwise.
type guard struct {
	mask        *formula // holds no large array which the formulas of its operands do not, except masks and float64
	comparisons [][2]*formula
	floats      []*formula // that the comparisons have rounded
	since       moment
	// isOfPositions says that the array does not hold the mask, but integers that come from its nonzero elements.
	isOfPositions bool

	mu                    sync.Mutex
	isChecked, isDisputed bool
}

func (a *Array) hasGuard() bool { return a.guard != nil }

// maskGuard returns the guard of a if that describes its own elements, and otherwise nil.
func (a *Array) maskGuard() *guard {
	if a.guard == nil || a.guard.isOfPositions {
		return nil
	}
	return a.guard
}

func (a *Array) guardedBy(g *guard) *Array {
	if g == nil {
		return a
	}
	b := *a
	b.guard = g
	return &b
}

// newGuard returns the guard of an operation's result, or nil if that would hold too much. The first so many operands
// are values. Masks among the others select what they do in float32. The guard may hold the result itself.
func newGuard(result *Array, compute operation, values int, operands []*Array) *guard {
	g := &guard{since: now()}
	operands = slices.Clone(operands)
	for i, v := range operands {
		switch inner := v.maskGuard(); {
		case inner != nil && i < values:
			operands[i] = v.annotated(inner.mask, false)
			g.comparisons = append(g.comparisons, inner.comparisons...)
			g.floats = append(g.floats, inner.floats...)
		case v.dtype.isWide() || v == result:
		case v.isNamed() || v.formula == nil && v.isLarge() || v.isRounded() && i >= values:
			return nil
		}
	}
	g.mask = newFormula(compute, operands)
	if g.mask.isLost() || len(g.comparisons) >= maxComparisons {
		return nil
	}
	return g
}

// guardOfComparison returns the guard of a comparison, or nil if that rounds no unnamed floats.
func guardOfComparison(describe description, x, y *Array) *guard {
	if x.formula == nil && y.formula == nil {
		return nil
	}
	var floats []*formula
	sides := []*Array{x, y}
	for i, v := range sides {
		switch {
		case v.isRounded():
			floats = append(floats, v.formula)
		case v.formula != nil && v.dtype.isNarrow() && comparisonType(x, y).isNarrow(): // It is untyped.
			floats = append(floats, v.formula)
			rounded := newFormula(func(x []*Array) *Array { return x[0].settled() }, []*Array{v})
			rounded.isRounded, rounded.values = true, 1
			sides[i] = v.annotated(rounded, false)
		}
	}
	if floats == nil {
		return nil
	}
	compute, _ := describe()
	g := newGuard(nil, compute, len(sides), sides)
	if g == nil {
		return nil
	}
	g.floats = append(g.floats, floats...)
	if x.isReal() && y.isReal() {
		g.comparisons = append(g.comparisons, [2]*formula(g.mask.operands))
	}
	return g
}

// inheritingGuards returns the result a of an operation with the guard that its values pass on. A mask stays one while
// it gives booleans, or is only converted or rearranged. Positions stay such while they give integers.
func (a *Array) inheritingGuards(describe description, values ...*Array) *Array {
	i := slices.IndexFunc(values, (*Array).hasGuard)
	switch {
	case i < 0 || a.dtype.isNarrow():
	case values[i].guard.isOfPositions:
		if a.dtype.isInteger() {
			return a.guardedBy(values[i].guard)
		}
	case a.dtype == Bool || len(values) == 1 && a.Size() == values[0].Size():
		compute, selectors := describe()
		return a.guardedBy(newGuard(a, compute, len(values), slices.Concat(values, selectors)))
	}
	return a
}

// ofPositions returns the guard for the positions of the mask's nonzero elements.
func (g *guard) ofPositions() *guard {
	if g == nil {
		return nil
	}
	return &guard{mask: g.mask, comparisons: g.comparisons, floats: g.floats, since: g.since, isOfPositions: true}
}

func guardsOf(operands []*Array) (guards []*guard) {
	for _, a := range operands {
		if a.guard != nil {
			guards = append(guards, a.guard)
		}
	}
	return guards
}

func (g *guard) disputed() *Array {
	wide := g.mask.evaluate()
	return wide.NotEqual(g.mask.inFloat32()).bare()
}

// disputedIn returns which elements of an array of some shape the disputed elements may select, or nil if the shapes do
// not tell. An index matches the first axes, and broadcasting the last.
func (g *guard) disputedIn(shape []int) *Array {
	disputed := g.disputed()
	for axes := range len(shape) + 1 {
		isFlattened := g.isOfPositions && count(shape[:axes]) == disputed.Size()
		if isFlattened || slices.Equal(shape[:axes], disputed.shape()) {
			lengths := slices.Concat(shape[:axes], slices.Repeat([]int{1}, len(shape)-axes))
			marks := disputed.Reshape(lengths...).BroadcastTo(shape...)
			if axes < len(shape) && broadcastsTo(disputed.shape(), shape) {
				return marks.Or(disputed)
			}
			return marks
		}
	}
	if broadcastsTo(disputed.shape(), shape) {
		return disputed.BroadcastTo(shape...)
	}
	return nil
}

func broadcastsTo(shape, target []int) bool {
	missing := len(target) - len(shape)
	return missing >= 0 && slices.EqualFunc(shape, target[missing:], func(n, m int) bool { return n == m || n == 1 })
}

// evaluateBeside computes f for an operation that also takes some masks. A disputed element that has crossed zero or a
// mask's threshold moves to the side on which float32 has it, so that r.At(r.Greater(0)) stays positive.
func (f *formula) evaluateBeside(guards []*guard) *Array {
	value := f.evaluate()
	if value.dtype != Float64 || !f.isRounded {
		return value
	}
	for _, g := range guards {
		if !g.mayMisguard() {
			continue
		}
		disputed := g.disputedIn(value.shape())
		if disputed == nil {
			continue
		}
		value = f.movedBack(value, disputed, &formula{value: toArray(0.0)}, true)
		for _, sides := range g.comparisons {
			for i, side := range sides {
				// A single number counts for every f, which may only rearrange the floats that were compared with it.
				if isOwn := sides[1-i] == f; side != f && (isOwn || side.evaluate().Size() == 1) {
					value = f.movedBack(value, disputed, side, isOwn)
				}
			}
		}
	}
	return value
}

// movedBack reflects the disputed elements of f's value that have crossed a limit. Unless isOwn is set, they must be
// near it, because a jump such as that of Floor may pass any number.
func (f *formula) movedBack(value, disputed *Array, limit *formula, isOwn bool) *Array {
	threshold := limit.evaluate().as(Float64)
	if !broadcastsTo(threshold.shape(), value.shape()) {
		return value
	}
	gap, distance := f.inFloat32().as(Float32).Sub(limit.inFloat32()).as(Float64), value.Sub(threshold)
	moves := disputed.And(gap.Add(distance).IsFinite()).And(gap.Sign().NotEqual(distance.Sign()))
	if !isOwn {
		moves = moves.And(distance.Abs().Less(threshold.Abs().Mul(nearness)))
	}
	least := threshold.Abs().Maximum(gap.Abs()).Mul(epsilon)
	return choose(moves, threshold.Add(gap.Sign().Mul(distance.Abs().Maximum(least))), value)
}

// mayMisguard reports whether floats that g has compared have become float64, and g may have disputed elements. To know
// that, it waits for the device once, unless this would keep every step of a Scan from being recorded.
func (g *guard) mayMisguard() bool {
	if g == nil || !slices.ContainsFunc(g.floats, func(f *formula) bool { return f.isWidened.Load() }) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.isChecked {
		if watches().count.Load() > 0 && (isRecording() || !noteEffect(g.since)) {
			return true
		}
		g.isDisputed = g.disputed().anyHolds()
		g.isChecked = true
	}
	return g.isDisputed
}

// misguarded returns which disputed elements of a look like those that their mask is meant to exclude: they are not
// finite, or they are the only ones that are negative or not positive.
func misguarded(a, disputed *Array) *Array {
	found := a.IsFinite().Not()
	if a.isReal() {
		for _, isOutside := range []*Array{a.Less(0), a.LessEqual(0)} {
			found = found.Or(isOutside.And(isOutside.And(disputed.Not()).Any().Not()))
		}
	}
	return found.And(disputed)
}

// redecided returns the mask with the decisions of float64 where it has given misguarded elements of a result.
func (a *Array) redecided(g *guard, result *Array) *Array {
	return choose(misguarded(result, g.disputed()), g.mask.evaluate(), a.bare())
}

// guardedProduct returns the product of a and b. If that is float64 and one of them a mask, it has no misguarded
// elements.
func guardedProduct(a, b, product *Array) *Array {
	if !product.dtype.isWide() {
		return product
	}
	if a.maskGuard() == nil {
		a, b = b, a
	}
	g := a.maskGuard()
	if b.hasGuard() || !g.mayMisguard() {
		return product
	}
	return multiply(a.redecided(g, product), b)
}

// guardedArguments returns a kernel's arguments such that its masks guard its float64, whichever value of a mask the
// kernel may take for selecting.
func guardedArguments(parameters []parameter, args []any) []any {
	var guards []*guard
	for _, x := range args {
		if a, ok := x.(*Array); ok && a.hasGuard() {
			guards = append(guards, a.guard)
		}
	}
	if guards == nil {
		return args
	}
	args = slices.Clone(args)
	var floats []*Array
	for i, x := range args {
		a, ok := x.(*Array)
		if !ok || !parameters[i].dtype.isWide() || a.hasGuard() || a.dtype.isWhole() {
			continue
		}
		if a.isRounded() && !a.formula.isLost() {
			a = a.formula.evaluateBeside(guards)
		}
		args[i], floats = a, append(floats, a)
	}
	for i, x := range args {
		mask, ok := x.(*Array)
		if !ok {
			continue
		}
		g := mask.maskGuard()
		for _, a := range floats {
			if a.dtype.isWide() && slices.Equal(a.shape(), mask.shape()) && g.mayMisguard() {
				mask = mask.redecided(g, choose(mask.bare(), a, toArray(1)))
				mask = mask.redecided(g, choose(mask, toArray(1), a))
			}
		}
		args[i] = mask
	}
	return args
}

// guardedSelection returns what an index has selected from a, without misguarded elements.
func (a *Array) guardedSelection(index []Index, selected *Array) *Array {
	for i := range index {
		if marks := a.disputedBy(index, i); marks != nil {
			selected = selected.repaired(misguarded(selected, marks.at(index)))
		}
	}
	return selected
}

// guardedAssignment returns the result a of an assignment, without the misguarded elements that its index has left.
func (a *Array) guardedAssignment(index []Index) *Array {
	for i := range index {
		if marks := a.disputedBy(index, i); marks != nil {
			a = a.repaired(misguarded(a, marks).With(false, index...))
		}
	}
	return a
}

// repaired makes misguarded elements positive, and aborts unless they are zero apart from rounding. It cannot drop
// them, because the program may select from other arrays with the same index.
func (a *Array) repaired(isMisguarded *Array) *Array {
	if !isMisguarded.anyHolds() {
		return a
	}
	sizes := a.Abs()
	scale := choose(sizes.IsFinite(), sizes, toArray(0)).Max()
	if isMisguarded.And(sizes.LessEqual(scale.Mul(negligible)).Not()).anyHolds() {
		abort.On(errDisputedMask)
	}
	return choose(isMisguarded, sizes.Maximum(scale.Mul(epsilon)), a)
}

// disputedBy returns the elements of a about which the types disagree in one item of an index, or nil.
func (a *Array) disputedBy(index []Index, i int) *Array {
	item, ok := index[i].(*Array)
	if !ok || !item.guard.mayMisguard() {
		return nil
	}
	if item.guard.isOfPositions {
		return item.guard.disputedIn(a.shape())
	}
	hasOtherArrays := slices.ContainsFunc(slices.Concat(index[:i], index[i+1:]), func(item Index) bool {
		_, isArray := item.(*Array)
		return isArray
	})
	if hasOtherArrays || item.dtype != Bool { // Their length would not match that of a smaller mask.
		return nil
	}
	onlyDisputed := slices.Clone(index)
	onlyDisputed[i] = item.guard.disputed()
	return Full(false, a.shape()...).With(true, onlyDisputed...)
}
