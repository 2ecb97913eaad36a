//go:build !amd64

package cpu

import "idlemesh/gpu/kernel"

// Only amd64 has SIMD versions of the functions in this file.

func (o *call) axpy(v, x []float32, by float32) { axpy(v, x, by) }

func (o *call) adamwSIMD(_, _, _, _ []float32, _ float32) int { return 0 }

func (o *call) largest(v []float32) int { return largest(v) }

func (o *call) combine(f kernel.Function, dst, a, b []float32, sa, sb int) {
	combineStrided(f, dst, a, b, sa, sb)
}

func (o *call) conv2dSIMD() bool { return false }

func (o *call) maxPoolSIMD(*kernel.Window, int) bool { return false }

func (o *call) storeRow(p *matmul, i, j int, sums []float32) { p.store(i, j, sums) }

func (o *call) rotate(x, y, cos, sin []float32) { rotate(x, y, cos, sin) }

func (o *call) attendChunkSIMD(*bundle, int, *scratch) bool { return false }

func (o *call) subsample(dst, src []float32, step int) { subsample(dst, src, step) }

func (o *call) addSpacedSIMD(_, _ []float32, _ int) int { return 0 }

func (o *call) chooseSIMD(_, _, _, _ []float32) int { return 0 }

func (o *call) castSIMD(_, _ int) int { return 0 }

func (o *call) fmaSIMD(_, _, _, _ []float32) int { return 0 }

func (o *call) maxOrNaN(v []float32) float32 { return maxOrNaN(v) }

func (o *call) uniformSIMD([]float32, uint64, [2]uint32) int { return 0 }

func (o *call) minOrNaN(v []float32) float32 { return reduceStrided(kernel.ReduceMin, v, len(v), 1) }

func (o *call) quantizeAffineSIMD([]byte, []float32, float32, int32) (int, int32) { return 0, 0 }

func (o *call) affineColumnsSIMD(*affineBlock, []uint32, int, int) bool { return false }

func (o *call) updateStateSIMD(_, _, _, _ []float32, _ float32) bool { return false }

func (o *call) expandSIMD(kernel.DType, []float32, []byte) bool { return false }

func (o *call) softmaxSIMD(_, _ []float32) bool { return false }

func (o *call) swigluBackSIMD(_, _, _, _, _ []float32) int { return 0 }

func (o *call) normalSIMD([]float32, uint64, [2]uint32) int { return 0 }

func (o *call) sincosSIMD(_, _, _ []float32, _ float64) int { return 0 }

func (o *call) transposeMatrix(to []float32, toStride int, from []float32, fromStride, rows, columns int) {
	transposeMatrix(to, toStride, from, fromStride, rows, columns)
}

func prefetchRow(int, *float32) {}

type (
	accumulatorProgram struct{}
	valueTable         struct{}
)

func (*accumulatorProgram) translate([]kernel.Instruction) {}

func (o *call) expressionSIMD(_, _ int, _ *scratch) bool { return false }

type tiledPass struct{}

func (o *call) multiplyTiled(int) bool { return false }

func (o *call) multiplyFewRows(int) bool { return false }

func (o *call) addRowsSIMD(matrix, []float32, int) bool { return false }

func (o *call) softmaxGradientSIMD(_, _ []float32, _, _ float32) bool { return false }
