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
// function that first runs in float64, the selection by the mask corrects or refuses the disputed elements.

var errDisputedMask = errors.New("the mask was computed in float32, which the program has not named, and selects " +
	"an element that it would exclude in float64; give the arrays that it starts from AsType(array.Float64), or " +
	"accept the rounding with AsType(array.Float32)")

const (
	// maxComparisons is the number of comparisons that a guard remembers.
	maxComparisons = 64
	// epsilonRatio scales a rounding error of float32 to one of float64.
	epsilonRatio = 0x1p-29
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

// A guard describes a mask that comes from comparing rounded arrays. An element of the mask is disputed if float64
// would decide it otherwise.
type guard struct {
	mask        *formula // holds no array which the formulas of its operands do not, unless that is small
	comparisons [][2]*formula
	since       moment

	mu                    sync.Mutex
	isChecked, isDisputed bool
}

// withGuard gives the new mask a its guard, if it comes from rounded arrays.
func (a *Array) withGuard(describe description, isComparison bool, x, y *Array) *Array {
	if x.guard == nil && y.guard == nil && !x.isRounded() && !y.isRounded() {
		return a
	}
	g, operands := &guard{since: now()}, []*Array{x, y}
	for i, v := range operands {
		switch {
		case v.guard != nil:
			operands[i] = v.annotated(v.guard.mask, false)
			g.comparisons = append(g.comparisons, v.guard.comparisons...)
		case v.isNamed() || v.formula == nil && v.isLarge():
			return a
		}
	}
	compute, _ := describe()
	if g.mask = newFormula(compute, operands); g.mask.isLost() || len(g.comparisons) >= maxComparisons {
		return a
	}
	if isComparison && (x.isRounded() || y.isRounded()) && x.isReal() && y.isReal() {
		g.comparisons = append(g.comparisons, [2]*formula(g.mask.operands))
	}
	a.guard = g
	return a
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
	return wide.NotEqual(g.mask.inFloat32())
}

// evaluateBeside computes f for an operation that also takes some masks. A disputed element that a mask has compared
// moves just to the side of the threshold on which float32 has it, so that r.At(r.Greater(0)) stays positive.
func (f *formula) evaluateBeside(guards []*guard) *Array {
	value := f.evaluate()
	if value.dtype != Float64 {
		return value
	}
	for _, g := range guards {
		for _, sides := range g.comparisons {
			side := slices.Index(sides[:], f)
			if side < 0 || !slices.Equal(g.mask.evaluate().shape(), value.shape()) {
				continue
			}
			other := sides[1-side]
			threshold := other.evaluate().as(Float64)
			gap := f.inFloat32().as(Float32).Sub(other.inFloat32().as(Float32)).as(Float64)
			hasCrossed := gap.IsFinite().And(gap.Sign().NotEqual(value.Sub(threshold).Sign()))
			value = choose(g.disputed().And(hasCrossed), threshold.Add(gap.Mul(epsilonRatio)), value)
		}
	}
	return value
}

// mayMisguard reports whether floats that g has compared have become float64, and g may have disputed elements. To know
// that, it waits for the device once, unless this would keep every step of a Scan from being recorded.
func (g *guard) mayMisguard() bool {
	if g == nil || !slices.ContainsFunc(g.comparisons, func(sides [2]*formula) bool {
		return sides[0].hasBeenWidened() || sides[1].hasBeenWidened()
	}) {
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

// choose is Where for a result in float64. It takes the other branch for the misguarded elements.
func (g *guard) choose(mask, yes, no *Array) *Array {
	chosen := choose(mask, yes, no)
	return choose(misguarded(chosen, g.disputed()), choose(g.mask.evaluate(), yes, no), chosen)
}

// requireGuarded aborts if an index has selected misguarded elements of a. It cannot drop them, because the program may
// select from other arrays with the same mask.
func (a *Array) requireGuarded(index []Index, selected *Array) {
	for i, item := range index {
		mask, ok := item.(*Array)
		if !ok || !mask.guard.mayMisguard() {
			continue
		}
		hasOtherArrays := slices.ContainsFunc(slices.Concat(index[:i], index[i+1:]), func(item Index) bool {
			_, isArray := item.(*Array)
			return isArray
		})
		if hasOtherArrays { // Their length would not match that of a smaller mask.
			continue
		}
		onlyDisputed := slices.Clone(index)
		onlyDisputed[i] = mask.bare().And(mask.guard.disputed())
		marks := Full(false, a.shape()...).With(true, onlyDisputed...)
		if misguarded(selected, marks.at(index)).anyHolds() {
			abort.On(errDisputedMask)
		}
	}
}
