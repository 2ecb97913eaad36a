//go:build !amd64 || !(unix || windows)

package native

import "errors"

func canExecute() bool { return false }

func enter(*byte, *uint64) { panic("this platform has no compiler for own kernels") }

func mapExecutable([]byte) ([]byte, error) { return nil, errors.ErrUnsupported }

func unmapExecutable([]byte) {}
