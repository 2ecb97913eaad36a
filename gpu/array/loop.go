package array

import (
	"cmp"
	"fmt"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A StepFunc describes one step of a [Scan]. It gets the step's number and the state, and returns the next state and
// the arrays to keep.
//
// The number is an Int32 without axes. With Go numbers it computes like one of them: t.Mul(1_000_000) does not wrap,
// and t.Mul(0.1) takes the width of the floats that it meets.
type StepFunc func(t *Array, state []*Array) (next, kept []*Array)

// Scan runs a loop on the device, like JAX's scan. It returns the last state, and each kept array of all steps along a
// new first axis. The results are those of a for statement, provided that step changes no Go variable.
//
// Once a step has left the shapes and types of the state as they were, Scan records it, and the device repeats it. The
// remaining steps then cost the module almost nothing. Scan calls step every time instead if that reads an array,
// appends to a list, draws from a generator, or changes an older accumulator that is not named after step.
//
// If a step returns a failed array, or if a kernel of a recorded step fails, all results have that error.
func Scan(steps int, state []*Array, step StepFunc, accumulators ...Accumulator) (final, kept []*Array) {
	l := loop{step: step, steps: steps, state: slices.Clone(state)}
	for _, a := range accumulators {
		if c := a.state(); c.len() > 0 && !slices.Contains(l.cells, c) {
			l.cells = append(l.cells, c)
		}
	}
	l.fail(abort.Catch(func() { count([]int{steps}) }))
	l.run()
	return l.results()
}

const (
	// minRecorded is the number of steps from which a recording saves more than it costs.
	minRecorded = 8
	// maxRecordings bounds the calls of a step that are wasted on a loop that cannot be recorded.
	maxRecordings = 4
)

// A loop is one call of Scan.
type loop struct {
	step        StepFunc
	steps, done int
	state       []*Array
	cells       []*cells // of the named accumulators

	rows       [][]*Array // holds each kept array of the steps that have run one by one
	recorded   []*Array   // holds each kept array of the later steps
	recordings int
	err        error
}

func (l *loop) fail(err error) { l.err = cmp.Or(l.err, located(err)) }

func (l *loop) run() {
	if l.steps <= 0 {
		l.describeKept()
	}
	for l.done < l.steps {
		before := l.state
		w := l.runStep()
		// The remaining steps could change only what then fails, unless they launch a kernel, which may have a fault.
		if l.err != nil && !w.hasEffect && !w.hasLaunch {
			l.failCells()
			return
		}
		isRepeatable := !w.hasEffect && !w.hasFailure && slices.EqualFunc(before, l.state, (*Array).isLike)
		if isRepeatable && l.steps-l.done >= minRecorded && l.recordings < maxRecordings {
			l.runRecorded(before)
		}
	}
}

func (l *loop) failCells() {
	for _, c := range l.cells {
		c.fail(l.err)
	}
}

// watched calls a function, during which the named accumulators count as the step's own.
func (l *loop) watched(do func()) *watch {
	w := &watch{began: now()}
	for _, c := range l.cells {
		noteEffect(c.since)
		defer func(since moment) { c.since = since }(c.since)
		c.since = now()
	}
	w.during(do)
	return w
}

// stepNumber returns the array of the present step's number, or of a placeholder. Its bounds are the same in every
// step, because they can decide a type.
func (l *loop) stepNumber(number *lazy.Tensor) *Array {
	return integers(Int32, number, between(0, max(l.steps, 1)-1)).annotated(nil, true)
}

// runStep runs one step as a for statement would.
func (l *loop) runStep() *watch {
	t := try(func() *Array { return l.stepNumber(graph().Integer(kernel.I32, int64(l.done))) })
	var next, kept []*Array
	w := l.watched(func() { next, kept = callStep(l.step, t, l.state) })
	for _, a := range slices.Concat(next, kept) {
		l.fail(a.failure())
	}
	if l.done == 0 {
		l.rows = make([][]*Array, len(kept))
	}
	l.done++
	switch {
	case len(next) != len(l.state):
		l.fail(fmt.Errorf("the step returns %d arrays as the next state, and has got %d", len(next), len(l.state)))
	case len(kept) != len(l.rows):
		l.fail(fmt.Errorf("step %d keeps %d arrays, and the first one %d", l.done-1, len(kept), len(l.rows)))
	default:
		l.state = slices.Clone(next)
		for i, a := range kept {
			l.rows[i] = append(l.rows[i], a)
		}
	}
	return w
}

// results returns the last state and the kept arrays.
func (l *loop) results() (final, kept []*Array) {
	kept = make([]*Array, len(l.rows))
	if l.err != nil {
		same := []*Array{failedForGood(l.err)}
		return slices.Repeat(same, len(l.state)), slices.Repeat(same, len(kept))
	}
	for i, rows := range l.rows {
		var parts []*Array
		if len(rows) > 0 {
			parts = append(parts, Stack(0, rows...).asOrdinary())
		}
		if l.recorded != nil {
			parts = append(parts, l.recorded[i].asOrdinary())
		}
		kept[i] = Concat(0, parts...)
	}
	for _, a := range l.state {
		final = append(final, a.asOrdinary())
	}
	return final, kept
}
