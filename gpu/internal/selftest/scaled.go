package selftest

import "idlemesh/gpu/kernel"

// Scaled returns a command of a block-scaled matmul with dense operands.
func Scaled(op kernel.Op, t kernel.DType, flags uint16, m, n, k uint32) kernel.Command {
	return kernel.Command{Op: op, Flags: flags, M: m, N: n, K: k, B: kernel.Operand{Type: t}}
}

// scaledCommands returns the part of ExactCommands for a block-scaled matmul: a layer's forward pass with a bias, and
// its two gradients.
func scaledCommands(op kernel.Op) []kernel.Command {
	forward := Scaled(op, kernel.Q80, kernel.TransB, 9, 35, 160)
	forward.C = Present
	return InBothVersions(
		forward, Scaled(op, kernel.Q80, 0, 9, 32, 70), Scaled(op, kernel.F32, kernel.TransA|kernel.AddTo, 17, 9, 131),
	)
}

// InBothVersions returns some block-scaled matmuls without their guard, as stored runs have them, and then with it.
func InBothVersions(cmds ...kernel.Command) (all []kernel.Command) {
	for _, c := range cmds {
		c.Flags |= kernel.Unguarded
		all = append(all, c)
	}
	return append(all, cmds...)
}

// gramMatrix returns a GemmHalf that multiplies rows by themselves, to test that matrix units add exactly. The sums on
// the diagonal are at the bound, the others cancel, and the short last block has the largest integers. Balancing
// would make the two operands differ.
func gramMatrix() kernel.Command {
	c := Scaled(kernel.GemmHalf, kernel.F32, kernel.TransB|kernel.Unguarded, 33, 33, kernel.RotatedBlock+3)
	c.B = sameAsA
	return c
}
