//go:build !amd64 && !arm64

package cpu

import "idlemesh/gpu/kernel"

// supportedSets returns nil, because there are no assembly kernels for this architecture.
func supportedSets() []instructionSet { return nil }

func (o *call) tasks(_, _, _, _ int) grid { return grid{} }

func (o *call) task(int) {}

func (o *call) quantizeSIMD(int, int) int { return 0 }

func (o *call) unarySIMD(_ kernel.Function, _, _ []float32, _, _ float32) int { return 0 }

func (o *call) laneSum(a []float32) float32 { return laneSum(a) }

func (o *call) affineSIMD(_, _, _ []float32, _ float32) int { return 0 }

func (o *call) blockRow(sums []float32, a, b []uint32, t kernel.DType) { blockRow(sums, a, b, t) }

func (o *call) intColumns([]byte, []byte, []int32) int { return 0 }

func (o *call) gemvSIMD(*matmul, int, int) bool { return false }

func (o *call) dot(a, b []float32) float32 { return dot(a, b) }

func (o *call) exponentials(v []float32) float32 { return exponentials(v) }

func (o *call) divide(v []float32, by float32) { divide(v, by) }

func (o *call) scale(dst, a, b []float32, by float32) { scale(dst, a, b, by) }

func (o *call) swish(dst, a, b []float32) { swish(dst, a, b) }

func (o *call) weightedSum(dst, weight, values []float32, width int) {
	weightedSum(dst, weight, values, width)
}

func (o *call) add(dst, a, b []float32) { add(dst, a, b) }

func (o *call) mul(dst, a, b []float32) { mul(dst, a, b) }

func (o *call) scores(e, q, keys []float32, width int, scale float32) {
	scores(e, q, keys, width, scale)
}

func (o *call) gemmWeightsSIMD() bool { return false }

func (o *call) scaledKernelSIMD(kernel.Op) (scaledKernel, int, int) { return nil, 0, 0 }

func (o *call) transposeBlockSIMD(_, _ []float32, _ int) bool { return false }

func (o *call) balanceBlockSIMD(_, _ []float32, _ int, _ []float32, _ *[nr]int32) bool { return false }

func (o *call) packBlockSIMD(*scaledOperand, panelBlock, []float32, int, []float32) bool {
	return false
}
