package cpu

import "idlemesh/gpu/kernel"

// rotatedKernelSIMD returns the microkernel with the size of its tile, or nil.
func (o *call) rotatedKernelSIMD() (multiply rotatedKernel, height, width int) {
	if !o.simd {
		return nil, 0, 0
	}
	return rotated4x16, 4, 16
}

func (o *call) transposeBlockSIMD(to, from []float32, stride int) bool {
	if o.simd {
		packTransposed(int(kernel.F32), nr, kernel.RotatedBlock, &asBytes(bitsOf(from))[0], stride, &to[0])
	}
	return o.simd
}

// rotateBlockSIMD leaves the offsets out, because the NEON microkernel does not read them.
func (o *call) rotateBlockSIMD(dst *panelBlock, from []float32, stride int, work []float32, isB bool) bool {
	for line := 0; line < nr && o.simd; line += 4 {
		rotate4Lines(&from[line], stride, &work[0], &dst.ints[0][line], pick(isB, 1, 0))
	}
	return o.simd
}
