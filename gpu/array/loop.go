package array

import (
	"reflect"
	"runtime"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// A StepFunc describes one step of a [Scan]. It gets the step's number, as an Int32 without axes, and the state. It
// returns the next state, and the arrays to keep.
type StepFunc func(t *Array, state []*Array) (next, kept []*Array)

// Scan runs a loop of equal steps on the device, like JAX's scan. It returns the last state, and each kept array of all
// steps along a new first axis. A step then costs the module almost nothing.
//
// Scan calls step only once, to record its operations. What changes from step to step must therefore come from t or the
// state, as in source.At(t), and not from a Go variable or a generator. The state keeps its shapes and types, and a
// step cannot read an array that depends on it. Name the accumulators that the steps change after step.
//
// If anything fails, all arrays of the state do.
func Scan(steps int, state []*Array, step StepFunc, accumulators ...Accumulator) (final, kept []*Array) {
	var s scan
	var returned int
	err := catch(func() {
		s.Index = graph().Placeholder(kernel.I32)
		index := integers(Int32, s.Index, between(0, max(count([]int{steps}), 1)-1))
		before := s.enter(state, accumulators)
		next, results := record(step, index, slices.Clone(before))
		returned = len(results)
		s.leave(before, next, results)
		final, kept = s.run(steps, before, results)
	})
	if err != nil {
		for i, c := range s.cells {
			*c = s.saved[i]
		}
		failed := []*Array{{err: err}}
		return slices.Repeat(failed, len(state)), slices.Repeat(failed, returned)
	}
	return final, kept
}

// record calls a step, within which isInStep reports true.
func record(step StepFunc, t *Array, state []*Array) (next, kept []*Array) {
	graph().Steps.Add(1)
	defer graph().Steps.Add(-1)
	return step(t, state)
}

// isInStep reports whether this goroutine is recording a step. What a step does in the module happens only once, so
// anything that should differ between steps is refused there.
func isInStep() bool {
	if graph().Steps.Load() == 0 {
		return false
	}
	const maxDepth = 1024
	counters, name := make([]uintptr, maxDepth), reflect.TypeFor[Error]().PkgPath()+".record"
	frames := runtime.CallersFrames(counters[:runtime.Callers(0, counters)])
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); frame.Function == name {
			return true
		}
	}
	return false
}

// A scan is one call of Scan. Its tensors of the state are the parts of the arrays, and then the accumulators' cells.
type scan struct {
	lazy.Step
	start []*lazy.Tensor
	cells []*cells
	saved []cells // as they were before the call
}

// parts returns the tensors of an array in the storage of its type.
func (a *Array) parts() []*lazy.Tensor {
	if a = a.settled(); a.isReal() {
		return []*lazy.Tensor{a.tensor()}
	}
	return []*lazy.Tensor{a.partAs(a.re, a.dtype.storage()), a.partAs(a.im, a.dtype.storage())}
}

// takeParts returns an array with the type of a, whose parts are the first of some tensors. It also returns the others.
func (a *Array) takeParts(tensors []*lazy.Tensor) (*Array, []*lazy.Tensor) {
	if a.isReal() {
		return newArray(a.dtype, tensors[0]), tensors[1:]
	}
	return &Array{dtype: a.dtype, re: tensors[0], im: tensors[1]}, tensors[2:]
}

// standIns returns placeholders for some tensors of the state.
func (s *scan) standIns(tensors ...*lazy.Tensor) []*lazy.Tensor {
	first := len(s.State)
	for _, t := range tensors {
		if t.Len() == 0 {
			abort.Errorf("an array of the state has shape %v, and no elements", t.Shape())
		}
		s.start, s.State = append(s.start, t), append(s.State, graph().Placeholder(t.DType(), t.Shape()...))
	}
	return s.State[first:]
}

// enter returns the arrays that the step gets, and makes the accumulators stand for their state in any step.
func (s *scan) enter(state []*Array, accumulators []Accumulator) (before []*Array) {
	for _, a := range state {
		standIn, _ := a.takeParts(s.standIns(a.parts()...))
		before = append(before, standIn)
	}
	for _, a := range accumulators {
		if c := a.state(); c.len() > 0 && !slices.Contains(s.cells, c) {
			s.cells, s.saved = append(s.cells, c), append(s.saved, *c)
			c.setTensor(s.standIns(c.tensor())[0], 0)
			c.belongsToStep = true
		}
	}
	return before
}

// leave takes what the step has returned.
func (s *scan) leave(before, next, kept []*Array) {
	if len(next) != len(before) {
		abort.Errorf("the step returns %d arrays as the next state, and has got %d", len(next), len(before))
	}
	for i, a := range next {
		if !slices.Equal(a.shape(), before[i].shape()) || a.dtype != before[i].dtype {
			abort.Errorf("array %d of the state is %v %v before a step, and %v %v after it; start with the latter", i,
				before[i].dtype, before[i].shape(), a.dtype, a.shape())
		}
		s.Next = append(s.Next, a.parts()...)
	}
	for _, c := range s.cells {
		s.Next = append(s.Next, c.tensor())
	}
	for _, a := range kept {
		s.Kept = append(s.Kept, a.parts()...)
	}
}

func (s *scan) run(steps int, state, results []*Array) (final, kept []*Array) {
	last, stacked := graph().Scan(&s.Step, steps, s.start)
	final, kept = make([]*Array, len(state)), make([]*Array, len(results))
	for i, a := range state {
		final[i], last = a.takeParts(last)
	}
	for i, c := range s.cells {
		c.setTensor(last[i], 0)
		c.belongsToStep = s.saved[i].belongsToStep
	}
	for i, a := range results {
		kept[i], stacked = a.takeParts(stacked)
	}
	return final, kept
}
