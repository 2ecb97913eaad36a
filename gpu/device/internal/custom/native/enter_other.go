//go:build !amd64 && !arm64

package native

import "idlemesh/gpu/device/internal/custom/ir"

func canExecute() bool { return false }

func generate(*ir.Program) (code, frame []byte) { return nil, nil }

func enter(*byte, *uint64) { panic("this platform has no compiler for own kernels") }
