package array

import (
	"errors"
	"fmt"
	"path"
	"reflect"
	"runtime"
	"strings"

	"idlemesh/gpu/array/internal/unreturned"
	"idlemesh/gpu/internal/runner/abort"
)

// An Error says which call of the program has failed.
type Error struct {
	File string // without its directory
	Line int
	Op   string // the function of this package that the line calls
	Err  error

	mark unreturned.Mark
}

func (e *Error) Error() string { return fmt.Sprintf("%s:%d: %s: %v", e.File, e.Line, e.Op, e.Err) }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

var errUnset = errors.New("the array has not been assigned; create it with a function such as Zeros or Load")

// Err returns the first error of the operations that have led to a. It runs them only if one is a Map, so a lack of
// device memory may show only later.
func (a *Array) Err() error {
	return catch(func() {
		abort.On(a.failure())
		abort.On(a.re.Err())
		if a.im != nil {
			abort.On(a.im.Err())
		}
	})
}

// failure returns the error that is known without running anything.
func (a *Array) failure() error {
	if a == nil || a.err == nil && a.re == nil {
		return errUnset
	}
	if a.err == nil {
		return nil
	}
	return a.err
}

// failed returns a failed array. A step that makes one is not recorded, because it may go on with the array's Size of
// zero, and the failure may be only that of the recording.
func failed(err error) *Array {
	tell(func(w *watch) { w.hasFailure = true })
	return &Array{err: located(err).(*Error)}
}

// try returns the result of an operation, or a failed array if it aborts.
func try(operation func() *Array) (result *Array) {
	if err := abort.Catch(func() { result = operation() }); err != nil {
		return failed(err)
	}
	return result
}

// then returns the result of an operation on a. It returns a failed array if the operation aborts, or if a has failed,
// in which case the operation does not run.
func (a *Array) then(operation func() *Array) *Array {
	return try(func() *Array {
		abort.On(a.failure())
		return operation()
	})
}

// catch runs a call through which the program can learn about elements. It returns the error with which that aborts, as
// an *Error.
func catch(do func()) error {
	noteEffect(always)
	return returned(located(abort.Catch(do)))
}

// located wraps err in an *Error with the file and line of the user's call. It returns err unchanged if that is nil or
// already an *Error.
func located(err error) error {
	if _, ok := err.(*Error); err == nil || ok {
		return err
	}
	return locate(err)
}

// locate wraps err in an *Error with the file and line at which the user's program called into this package.
func locate(err error) *Error {
	const maxDepth = 1024
	prefix := reflect.TypeFor[Error]().PkgPath() + "."
	counters := make([]uintptr, maxDepth)
	frames := runtime.CallersFrames(counters[:runtime.Callers(0, counters)])
	located := &Error{Err: err}
	for callee, more := frames.Next(); more; {
		var caller runtime.Frame
		caller, more = frames.Next()
		if caller.Function == prefix+"callStep" {
			break
		}
		if name, ours := strings.CutPrefix(callee.Function, prefix); ours {
			name = strings.TrimSuffix(name, "[...]")
			located.Op = name[strings.LastIndex(name, ".")+1:]
			located.File = ""
		}
		if located.File == "" && !strings.HasPrefix(caller.Function, "fmt.") { // String is called through package fmt.
			located.File, located.Line = path.Base(caller.File), caller.Line
		}
		callee = caller
	}
	return located
}

// A callSite is the place of a call whose error shows only later.
type callSite struct {
	op      string
	counter [1]uintptr
}

// Locate implements lazy.Origin.
func (s *callSite) Locate(err error) error {
	caller, _ := runtime.CallersFrames(s.counter[:]).Next()
	located := &Error{File: path.Base(caller.File), Line: caller.Line, Op: s.op, Err: err}
	return failedForGood(located).err
}
