//go:build !amd64

package native

import "idlemesh/gpu/device/internal/custom/ir"

func generateLockstep(*ir.Program) (code, frame []byte) { return nil, nil }
