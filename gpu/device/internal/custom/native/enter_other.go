//go:build !amd64 && !arm64

package native

import (
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/spmd"
)

const vectorSize = 16

func canExecute() bool { return false }

func generate(*ir.Program) function { return function{} }

func generateVectors(*spmd.Program) function { return function{} }

func enter(*byte, *uint64) { panic("this platform has no compiler for own kernels") }
