// Package unreturned keeps the failures that the program has not been told of, so that they can fail the job at its
// end. Its functions are safe for concurrent use.
package unreturned

import (
	"slices"
	"sync"
	"sync/atomic"
)

// A Mark belongs to one error, and says what has become of it.
type Mark struct{ isAdded, isReturned atomic.Bool }

// Return notes that a call has given the error to the program.
func (m *Mark) Return() { m.isReturned.Store(true) }

type failure struct {
	err  error
	mark *Mark
}

func (f failure) isReturned() bool { return f.mark.isReturned.Load() }

type registry struct {
	sync.Mutex
	failures []failure
}

// maxFailures bounds the memory of a loop in which every call fails.
const maxFailures = 256

var all = sync.OnceValue(func() *registry { return new(registry) })

// Add keeps a failure until its mark says that it has been returned.
func Add(err error, mark *Mark) {
	if mark.isAdded.Swap(true) {
		return
	}
	r := all()
	r.Lock()
	defer r.Unlock()
	r.failures = slices.DeleteFunc(r.failures, failure.isReturned)
	if len(r.failures) < maxFailures {
		r.failures = append(r.failures, failure{err, mark})
	}
}

// Take returns the failures that no call has returned, in their order, and forgets them.
func Take() (errs []error) {
	r := all()
	r.Lock()
	defer r.Unlock()
	for _, f := range r.failures {
		if !f.isReturned() {
			errs = append(errs, f.err)
		}
	}
	r.failures = nil
	return errs
}
