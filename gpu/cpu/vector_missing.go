//go:build !amd64

package cpu

import "idlemesh/gpu/kernel"

// Only amd64 has SIMD versions of the functions in this file.

func hasAVX512() bool { return false }

func hasVNNI() bool { return false }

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
