// Package routine has the type through which package linalg gives its algorithms to package array.
package routine

// A Routine computes arrays of type A from others. Compute must not capture an array, because it may be kept and
// called again.
type Routine[A any] struct {
	Compute func(operands []A) (results []A, err error)
}
