package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// conv2dSIMD computes a convolution as one batched matmul whose tasks unfold their own part of the image (implicit
// GEMM), so that the im2col matrix never leaves the cache. It returns false if there are no SIMD kernels.
func (o *call) conv2dSIMD() bool {
	if !o.simd {
		return false
	}
	c := o.c
	w, groups := c.Window(), int(max(c.L, 1))
	channels, pixels := int(c.K)/groups, w.OutHigh*w.OutWide
	depth := channels * w.Kernel[0] * w.Kernel[1]
	o.conv.Window = w
	o.p = matmul{m: int(c.N) / groups, n: pixels, k: depth, alpha: 1, act: c.Flags, rowBias: floats(o.d),
		a:     matrix{v: floats(o.b), rowStride: depth, colStride: 1},
		b:     matrix{v: floats(o.a), rowStride: w.High * w.Wide, colStride: 1},
		dst:   matrix{v: floats(o.dst), rowStride: pixels, colStride: 1},
		image: &o.conv.Window}
	if one := [2]int{1, 1}; w.Kernel == one && w.Stride == one && w.High == w.OutHigh && w.Wide == w.OutWide {
		o.p.image = nil // The image is its own im2col matrix.
	}
	l := int(c.M) * groups
	o.grid = o.tasks(o.p.m, pixels, depth, l)
	o.forBlocks(o.grid.rowBlocks*o.grid.colBlocks*l, (*call).task)
	return true
}

// packB packs steps rows of B from k0, and its columns c0 to c1, into s.b.
func (p *matmul) packB(s *scratch, k0, steps, c0, c1 int) {
	if p.image == nil {
		packColumns(s.b, p.b, k0, steps, c0, c1)
		return
	}
	const rowsAtOnce = 32
	width := ceilDiv(c1-c0, nr) * nr
	s.image = grow(s.image, rowsAtOnce*width)
	for k := 0; k < steps; k += rowsAtOnce {
		rows := min(rowsAtOnce, steps-k)
		for i := range rows {
			row := s.image[i*width:][:width]
			unfold(row[:c1-c0], p.b.v, p.image, k0+k+i, c0, subsampleSIMD)
			clear(row[c1-c0:])
		}
		for j := 0; j < width; j += nr {
			copyPanel16(rows, &s.image[j], width, &s.b[j*steps+k*nr])
		}
	}
}

func subsampleSIMD(dst, src []float32, step int) {
	n := min(len(dst), len(src)/2)
	switch {
	case step == 1:
		copy(dst, src)
	case step == 2 && n >= 8:
		evens8(n&^7, &dst[0], &src[0])
		evens8(8, &dst[n-8], &src[2*(n-8)]) // The last vector may overlap the one before it.
		subsample(dst[n:], src[2*n:], 2)
	default:
		subsample(dst, src, step)
	}
}

// maxPoolSIMD computes output row i of a max pooling, and returns false if there are no SIMD kernels. It takes the
// maximum at every position of the input row, one filter tap at a time, and then applies the stride.
func (o *call) maxPoolSIMD(w *kernel.Window, i int) bool {
	const widestStride = 4 // Beyond it, most of the maxima would be thrown away.
	if !o.simd || w.Stride[1] > widestStride || w.Kernel[1] > w.Wide {
		return false
	}
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.sums = grow(s.sums, (w.OutWide-1)*w.Stride[1]+1)
	for x := range s.sums {
		s.sums[x] = float32(math.Inf(-1))
	}
	image, top := frow(o.a, i/w.OutHigh, w.High*w.Wide), i%w.OutHigh*w.Stride[0]-w.Pad[0]
	for ky, end := taps(top, w.Dilation[0], w.Kernel[0], w.High); ky < end; ky++ {
		line := image[(top+ky*w.Dilation[0])*w.Wide:]
		for kx := range w.Kernel[1] {
			left := kx*w.Dilation[1] - w.Pad[1]
			if from, to := taps(left, 1, len(s.sums), w.Wide); from < to {
				o.combine(kernel.Most, s.sums[from:to], s.sums[from:], line[left+from:], 1, 1)
			}
		}
	}
	subsampleSIMD(frow(o.dst, i, w.OutWide), s.sums, w.Stride[1])
	return true
}
