package cpu

import "idlemesh/gpu/kernel"

// scaledKernelSIMD returns the best microkernel with the size of its tile, or nil.
func (o *call) scaledKernelSIMD(op kernel.Op) (multiply scaledKernel, height, width int) {
	isHalf := op == kernel.GemmHalf
	switch {
	case !o.simd:
		return nil, 0, 0
	case o.vnni:
		return pick(isHalf, halfVNNI8x32, rotatedVNNI8x32), 8, 32
	case o.avx512:
		return pick(isHalf, half8x32, rotated8x32), 8, 32
	case o.avxVNNI:
		return pick(isHalf, halfAVXVNNI4x16, rotatedAVXVNNI4x16), 4, 16
	}
	return pick(isHalf, half4x16, rotated4x16), 4, 16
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

func (o *call) packBlockSIMD(x *scaledOperand, dst panelBlock, from []float32, stride int, work []float32) bool {
	if !o.simd {
		return false
	}
	lines, toHalves, rotate := 8, quantize8HalfLines, rotate8Lines
	if o.avx512 {
		lines, toHalves, rotate = 16, quantize16HalfLines, rotate16Lines
	}
	for line := 0; line < nr; line += lines {
		if x.isHalf {
			toHalves(&from[line], stride, &dst[line])
		} else {
			rotate(&from[line], stride, &work[0], &dst[line], pick(x.isB, 1, 0))
		}
	}
	return true
}

func (o *call) balanceBlockSIMD(to, from []float32, stride int, factors []float32, resolved *[nr]int32) bool {
	switch {
	case !o.simd:
		return false
	case o.avx512:
		balance16Lines(&to[0], &from[0], stride, &factors[0], &resolved[0])
	default:
		balance8Lines(&to[0], &from[0], stride, &factors[0], &resolved[0])
		balance8Lines(&to[8], &from[8], stride, &factors[0], &resolved[8])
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
