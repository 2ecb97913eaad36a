package array

import (
	"errors"
	"math"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
)

// This file finds out whether a step of Scan can be recorded. That is not so if it has an effect in the module, such
// as a read or a change to something older than the step. All steps in progress see every goroutine's effects, so an
// effect may keep an unrelated Scan from recording, which changes no result.

var errUnrecordable = errors.New("the step cannot be recorded")

// A moment orders the beginnings of steps and the creations of accumulators.
type moment uint64

// These moments precede and follow every step.
const (
	always moment = 0
	never  moment = math.MaxUint64
)

// A watch collects what happens during one call of a step.
type watch struct {
	began      moment
	hasEffect  bool
	hasLaunch  bool
	hasFailure bool           // of an operation, whose result the step may have dropped
	launches   []*lazy.Tensor // that depend on a placeholder, in their order
}

type watchList struct {
	clock atomic.Uint64
	// These counters save the lock and the look at the stack outside a Scan.
	count, recordings atomic.Int32

	mu     sync.Mutex
	active []*watch
}

var watches = sync.OnceValue(func() *watchList { return new(watchList) })

func now() moment { return moment(watches().clock.Add(1)) }

// during keeps w informed while do runs.
func (w *watch) during(do func()) {
	l := watches()
	l.mu.Lock()
	l.active = append(l.active, w)
	l.count.Add(1)
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.active = slices.DeleteFunc(l.active, func(other *watch) bool { return other == w })
		l.count.Add(-1)
	}()
	do()
}

// tell calls a function for the watch of each step in progress.
func tell(f func(*watch)) {
	l := watches()
	if l.count.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range l.active {
		f(w)
	}
}

// noteEffect reports an effect on something that has existed since a moment. It returns whether any step is younger.
func noteEffect(since moment) (isSeen bool) {
	tell(func(w *watch) {
		if since < w.began {
			w.hasEffect, isSeen = true, true
		}
	})
	return isSeen
}

// beforeChange precedes a change to something that has existed since a moment. It aborts during a recording, which
// must leave everything as it was.
func beforeChange(since moment) {
	if noteEffect(since) && isRecording() {
		noteEffect(always)
		abort.On(errUnrecordable)
	}
}

// record calls a step, within which isRecording reports true.
func record(step StepFunc, t *Array, state []*Array) (next, kept []*Array) {
	watches().recordings.Add(1)
	defer watches().recordings.Add(-1)
	return callStep(step, t, state)
}

// callStep marks the place on the stack where the program's own code begins again.
func callStep(step StepFunc, t *Array, state []*Array) (next, kept []*Array) {
	return step(t, slices.Clone(state))
}

// isRecording reports whether this goroutine is recording a step.
func isRecording() bool {
	if watches().recordings.Load() == 0 {
		return false
	}
	const maxFrames = 1024
	counters, name := make([]uintptr, maxFrames), reflect.TypeFor[Error]().PkgPath()+".record"
	frames := runtime.CallersFrames(counters[:runtime.Callers(0, counters)])
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); frame.Function == name {
			return true
		}
	}
	return false
}
