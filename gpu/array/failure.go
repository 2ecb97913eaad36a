package array

import (
	"errors"

	"idlemesh/gpu/array/internal/unreturned"
	"idlemesh/gpu/internal/runner/abort"
)

// A program may drop the result of a Map or a Scan that it runs for its effects. This file sees to it that the failure
// of such a call still shows, in whatever it would have changed, and at the end of the job.

// A mutable is what an accumulator and a list have in common.
type mutable struct {
	// since is when it was created, or when the present step of a Scan that names it began.
	since moment
	err   error // of the first call that should have changed it, and has failed
}

// fail spoils the contents for good, unless the failure is only that of a recording.
func (m *mutable) fail(err error) {
	if m.err == nil && !isRecording() {
		m.err = err
	}
}

// beforeChange aborts unless the contents may change now.
func (m *mutable) beforeChange() {
	abort.On(m.err)
	beforeChange(m.since)
}

// failedForGood returns a failed array, whose error fails the job unless a call returns it to the program.
func failedForGood(err error) *Array {
	a := failed(err)
	if !isRecording() {
		unreturned.Add(a.err, &a.err.mark)
	}
	return a
}

// returned notes that the program gets an error, and with it all that the error wraps.
func returned(err error) error {
	for cause := err; cause != nil; cause = errors.Unwrap(cause) {
		if e, ok := cause.(*Error); ok {
			e.mark.Return()
		}
	}
	return err
}
