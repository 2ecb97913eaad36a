package selftest

import "idlemesh/gpu/kernel"

// Rotated returns a GemmRotated command with dense operands.
func Rotated(t kernel.DType, flags uint16, m, n, k uint32) kernel.Command {
	return kernel.Command{Op: kernel.GemmRotated, Flags: flags, M: m, N: n, K: k, B: kernel.Operand{Type: t}}
}

// rotatedCommands returns the part of ExactCommands for GemmRotated: a layer's forward pass with a bias, and its two
// gradients.
func rotatedCommands() []kernel.Command {
	forward := Rotated(kernel.Q80, kernel.TransB, 9, 35, 160)
	forward.C = Present
	return []kernel.Command{
		forward, Rotated(kernel.Q80, 0, 9, 32, 70), Rotated(kernel.F32, kernel.TransA|kernel.AddTo, 17, 9, 131),
	}
}
