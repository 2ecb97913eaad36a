package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A recording is a call of a step on placeholders. Its tensors of the state are the parts of the arrays that vary, and
// then the cells of the accumulators.
type recording struct {
	lazy.Step
	start []*lazy.Tensor
	// before holds the arrays that the step has got. One that the step leaves alone needs no placeholder.
	before, next, kept []*Array
	varies             []bool
}

// isLike reports whether every operation treats two arrays alike, apart from their elements.
func (a *Array) isLike(b *Array) bool {
	if a.failure() != nil || b.failure() != nil {
		return false
	}
	return a.dtype == b.dtype && a.typing == b.typing && slices.Equal(a.shape(), b.shape()) &&
		a.isRounded() == b.isRounded() && a.isStepNumber == b.isStepNumber &&
		(a.typing == typed && !a.isStepNumber || a.bounds == b.bounds && a.storage() == b.storage())
}

// hasLooseBounds reports whether a holds integers of a recording, whose bounds a plain step may know better.
func (a *Array) hasLooseBounds() bool { return a.dtype.isWhole() && a.re.IsTraced() && !a.isStepNumber }

// storage returns a type of the device that holds all digits of a's parts.
func (a *Array) storage() kernel.DType {
	if a.typing != typed && !a.dtype.isWhole() && a.hasMoreDigitsThanFloat32() {
		return kernel.F64
	}
	return a.dtype.storageFor(a.bounds)
}

func (a *Array) parts(storage kernel.DType) []*lazy.Tensor {
	if a.isReal() {
		return []*lazy.Tensor{a.re.Cast(storage)}
	}
	return []*lazy.Tensor{a.partAs(a.re, storage), a.partAs(a.im, storage)}
}

// takeParts returns an array like a, whose parts are the first of some tensors. It also returns the other tensors.
func (a *Array) takeParts(tensors []*lazy.Tensor) (*Array, []*lazy.Tensor) {
	b := a.annotated(nil, a.isStepNumber)
	if a.isRounded() {
		b.formula = lostFormula()
	}
	b.re = tensors[0]
	if !a.isReal() {
		b.im = tensors[1]
	}
	return b, tensors[a.dtype.parts():]
}

// placeholders adds tensors to the state, and returns what stands for them in the step.
func (r *recording) placeholders(tensors ...*lazy.Tensor) []*lazy.Tensor {
	first := len(r.State)
	for _, t := range tensors {
		r.start = append(r.start, t)
		r.State = append(r.State, graph().Placeholder(t.DType(), t.Shape()...))
	}
	return r.State[first:]
}

// record calls the step on placeholders for the arrays of a state that vary. It changes nothing, and returns false if
// the recording cannot stand for the step.
func (l *loop) record(state []*Array, varies []bool) (r *recording, ok bool) {
	l.recordings++
	r = &recording{varies: varies, before: slices.Clone(state)}
	for _, c := range l.cells {
		defer func(saved cells) { *c = saved }(*c)
	}
	defer func() {
		// A step may panic over an array that fails only in a recording. A true panic recurs in the next plain step.
		if recover() != nil {
			ok = false
		}
	}()
	beforeChange(always)
	r.Index = graph().Placeholder(kernel.I32)
	for i, a := range state {
		if varies[i] {
			r.before[i], _ = a.takeParts(r.placeholders(a.parts(a.storage())...))
		}
	}
	for _, c := range l.cells {
		c.setTensor(r.placeholders(c.tensor())[0], 0)
	}
	t := l.stepNumber(r.Index)
	w := l.watched(func() { r.next, r.kept = record(l.step, t, r.before) })
	r.Launches = w.launches
	for _, a := range r.kept {
		r.Kept = append(r.Kept, a.parts(a.storage())...)
	}
	for i, a := range r.before {
		if varies[i] {
			r.Next = append(r.Next, r.next[i].parts(a.storage())...)
		}
	}
	for _, c := range l.cells {
		r.Next = append(r.Next, c.tensor())
	}
	return r, !w.hasEffect && !w.hasFailure && len(r.kept) == len(l.rows) && !l.mayWiden(r.kept) &&
		slices.EqualFunc(r.before, r.next, (*Array).isLike)
}

// mayWiden reports whether joining the earlier rows may turn a rounded array of a recording into float64, for which it
// would need the formula of each step.
func (l *loop) mayWiden(kept []*Array) bool {
	for i, a := range kept {
		differs := func(row *Array) bool { return row.typing == typed && row.dtype != a.dtype }
		if a.isRounded() && slices.ContainsFunc(l.rows[i], differs) {
			return true
		}
	}
	return false
}

// runRecorded runs all remaining steps, or none if it cannot record them. The last step has started from previous.
func (l *loop) runRecorded(previous []*Array) {
	if w := l.watched(settle); w.hasFailure { // A fault of an earlier step must stay the first error.
		return
	}
	state, varies := slices.Clone(l.state), make([]bool, len(l.state))
	for i, a := range state {
		varies[i] = a != previous[i] && a.Size() > 0
		if !previous[i].bounds.contains(a.bounds) {
			state[i] = a.within(a.dtype.limits())
		}
	}
	for l.recordings < maxRecordings {
		r, ok := l.record(state, varies)
		if !ok {
			l.recordings = maxRecordings
			return
		}
		if r.generalise(state) {
			continue
		}
		l.fail(abort.Catch(func() { l.repeat(r) }))
		if l.err != nil {
			l.failCells()
		}
		l.done = l.steps
		return
	}
}

// generalise weakens what the next recording may assume of a state, wherever this one's step has broken an assumption.
// It reports whether there was any. If not, the assumptions hold for all steps by induction.
func (r *recording) generalise(state []*Array) (isChanged bool) {
	for i, a := range r.before {
		if !r.varies[i] && r.next[i] != a && a.Size() > 0 {
			r.varies[i], isChanged = true, true
		}
		if a.dtype.isWhole() && !a.bounds.contains(r.next[i].bounds) {
			state[i], isChanged = state[i].within(a.dtype.limits()), true
		}
	}
	return isChanged
}

// repeat runs a recording for the remaining steps.
func (l *loop) repeat(r *recording) {
	last, stacked := graph().Scan(&r.Step, l.done, l.steps, r.start)
	for i, a := range r.before {
		if r.varies[i] {
			l.state[i], last = a.takeParts(last)
		}
	}
	for i, c := range l.cells {
		c.setTensor(last[i], 0)
	}
	l.recorded = make([]*Array, len(r.kept))
	for i, a := range r.kept {
		l.recorded[i], stacked = a.takeParts(stacked)
	}
	if !isDeferred {
		settle()
	}
}

// describeKept gives a loop without steps its kept arrays, whose shapes only a recording can tell.
func (l *loop) describeKept() {
	settle()
	varies := make([]bool, len(l.state))
	for i, a := range l.state {
		l.fail(a.failure())
		varies[i] = a.Size() > 0
	}
	if l.err != nil {
		clear(varies)
	}
	r, _ := l.record(l.state, varies)
	l.rows = make([][]*Array, len(r.kept))
	for _, a := range r.kept {
		none := Zeros(0)
		if a.failure() == nil {
			none = a.filled(0, slices.Concat([]int{0}, a.shape())...)
		}
		l.recorded = append(l.recorded, none)
	}
}

// settle runs the launches that are pending, so that their faults are known. A failure of the device shows again in
// the next operation.
func settle() { _ = abort.Catch(func() { graph().Settle() }) }
