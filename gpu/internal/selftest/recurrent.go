package selftest

import "idlemesh/gpu/kernel"

// recurrentCommands returns the part of ExactCommands for linear attention. The sizes use every microkernel of the CPU.
func recurrentCommands() []kernel.Command {
	all := []kernel.Command{{Op: kernel.CausalConv, M: 1, N: 75, K: 4}, {Op: kernel.CausalConv, M: 6, N: 75, K: 4}}
	for _, dim := range []uint32{48, 64, 128} {
		all = append(all, kernel.Command{
			Op: kernel.DeltaRule, M: 3, N: 2, K: dim, L: 1,
			Params: [10]uint32{kernel.DeltaRuleBetaIndex: 7},
		})
	}
	return all
}
