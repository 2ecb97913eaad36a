package cpu

import "idlemesh/gpu/kernel"

// scaledKernelSIMD returns the microkernel with the size of its tile, or nil.
func (o *call) scaledKernelSIMD(op kernel.Op) (multiply scaledKernel, height, width int) {
	if !o.simd {
		return nil, 0, 0
	}
	return pick(op == kernel.GemmHalf, half4x16, rotated4x16), 4, 16
}

func (o *call) transposeBlockSIMD(to, from []float32, stride int) bool {
	if o.simd {
		packTransposed(int(kernel.F32), nr, kernel.RotatedBlock, &asBytes(bitsOf(from))[0], stride, &to[0])
	}
	return o.simd
}

func (o *call) balanceBlockSIMD(to, from []float32, stride int, factors []float32, resolved *[nr]int32) bool {
	for line := 0; line < nr && o.simd; line += 4 {
		balance4Lines(&to[line], &from[line], stride, &factors[0], &resolved[line])
	}
	return o.simd
}

// packBlockSIMD leaves the offsets of GemmRotated out, because the NEON microkernel does not read them.
func (o *call) packBlockSIMD(x *scaledOperand, dst panelBlock, from []float32, stride int, work []float32) bool {
	for line := 0; line < nr && o.simd; line += 4 {
		if x.isHalf {
			quantize4HalfLines(&from[line], stride, &dst[line])
		} else {
			rotate4Lines(&from[line], stride, &work[0], &dst[line], pick(x.isB, 1, 0))
		}
	}
	return o.simd
}
