// Package abort propagates the runner's errors.
//
// As in encoding/json, an error travels as a panic that never leaves the public API. This lets an operator read like
// its formula, without an error check after every term.
package abort

import (
	"fmt"
	"runtime"
)

type failure struct{ err error }

// Errorf aborts with a formatted error.
func Errorf(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

// On aborts with err unless it is nil.
func On(err error) {
	if err != nil {
		panic(failure{err})
	}
}

// Catch calls do and returns the error with which it aborted. A runtime error, such as an index out of range, is
// returned too, because a malformed model can cause one through any attribute or shape.
func Catch(do func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case failure:
			err = r.err
		case runtime.Error:
			err = fmt.Errorf("inconsistent inputs or attributes: %w", r)
		default:
			panic(r)
		}
	}()
	do()
	return nil
}
