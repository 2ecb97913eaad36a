package selftest

import "idlemesh/gpu/kernel"

// Experts returns a GemmExperts command with four matrices.
func Experts(t kernel.DType, flags uint16, m, n, k uint32) kernel.Command {
	return kernel.Command{Op: kernel.GemmExperts, Flags: flags, M: m, N: n, K: k, L: 4, B: kernel.Operand{Type: t}}
}

// expertCommands returns the part of ExactCommands for GemmExperts. A matrix of the MXFP4 command does not fill whole
// words.
func expertCommands() []kernel.Command {
	return []kernel.Command{
		Experts(kernel.F32, 0, 3, 9, 401),
		Experts(kernel.F32, kernel.TransB, 3, 9, 401),
		Experts(kernel.F16, kernel.TransB, 3, 9, 416),
		Experts(kernel.Q4K, 0, 5, 256, 9),
		Experts(kernel.MXFP4, 0, 5, 32, 9),
	}
}
