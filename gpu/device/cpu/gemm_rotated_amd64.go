package cpu

import "idlemesh/gpu/kernel"

// rotatedKernelSIMD returns the best microkernel with the size of its tile, or nil.
func (o *call) rotatedKernelSIMD() (multiply rotatedKernel, height, width int) {
	switch {
	case !o.simd:
		return nil, 0, 0
	case o.vnni:
		return rotatedVNNI8x32, 8, 32
	case o.avx512:
		return rotated8x32, 8, 32
	case o.avxVNNI:
		return rotatedAVXVNNI4x16, 4, 16
	}
	return rotated4x16, 4, 16
}

func (o *call) transposeBlockSIMD(to, from []float32, stride int) bool {
	switch {
	case !o.simd:
		return false
	case o.avx512:
		transposeRows16(kernel.RotatedBlock, &from[0], stride, &to[0], nr, 2*kernel.RotatedBlock)
	default:
		pack16(kernel.RotatedBlock, &from[0], stride, &to[0])
	}
	return true
}

func (o *call) rotateBlockSIMD(dst *panelBlock, from []float32, stride int, work []float32, isB bool) bool {
	switch {
	case !o.simd:
		return false
	case o.avx512:
		rotate16Lines(&from[0], stride, &work[0], &dst.ints[0][0], pick(isB, 1, 0))
	default:
		for line := 0; line < nr; line += 8 {
			rotate8Lines(&from[line], stride, &work[0], &dst.ints[0][line], pick(isB, 1, 0))
		}
	}
	return true
}

// expandSIMD reports false unless it has converted weights to float32, in whole blocks.
func (o *call) expandSIMD(t kernel.DType, dst []float32, b []byte) bool {
	switch {
	case !o.simd:
		return false
	case t == kernel.Q80:
		expandQ80(len(dst), &dst[0], &b[0])
	case t == kernel.BF16:
		expandBF16(len(dst), &dst[0], &b[0])
	case t == kernel.F16:
		expandF16(len(dst), &dst[0], &b[0])
	default:
		return false
	}
	return true
}
