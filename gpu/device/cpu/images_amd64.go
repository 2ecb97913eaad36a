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
	if len(o.fused) > 0 {
		o.p.residual = floats(o.residual)
		o.p.act = uint16(pick(len(o.fused) > 1, kernel.FlagReLU, 0))
	}
	l := int(c.M) * groups
	if o.convolveShared(l) {
		return true
	}
	o.grid = o.tasks(o.p.m, pixels, depth, l)
	o.forBlocks(o.grid.rowBlocks*o.grid.colBlocks*l, (*call).task)
	return true
}

// packB packs steps rows of B from k0, and its columns c0 to c1, into panels.
func (p *matmul) packB(panels []float32, s *scratch, k0, steps, c0, c1 int) {
	if p.image == nil {
		packColumns(panels, p.b, k0, steps, c0, c1)
		return
	}
	if w := p.image; w.High+span(w, 0) < maxUnfoldIndex/(w.Wide+span(w, 1)) {
		s.unfolder.pack(panels, p.b.v, w, k0, steps, c0, c1)
		return
	}
	s.image = grow(s.image, c1-c0)
	for k := range steps {
		unfold(s.image, p.b.v, p.image, k0+k, c0, subsampleSIMD)
		for j := 0; j < c1-c0; j += nr {
			copy(panels[j*steps+k*nr:][:nr], s.image[j:])
		}
	}
}

// maxUnfoldIndex limits the size of a padded channel, so that an unfolder's offsets fit in 32 bits.
const maxUnfoldIndex = 1 << 28

// span returns the distance between the first and the last tap of a filter along an axis.
func span(w *kernel.Window, axis int) int { return (w.Kernel[axis] - 1) * w.Dilation[axis] }

// pack packs steps rows of an image's im2col matrix from k0, and its columns c0 to c1.
func (u *unfolder) pack(panels, image []float32, w *kernel.Window, k0, steps, c0, c1 int) {
	size, plane := w.Kernel[0]*w.Kernel[1], w.High*w.Wide
	u.taps = u.taps[:0]
	for k := range min(size, steps) {
		channel, tap := (k0%size+k)/size, (k0+k)%size
		dy, dx := tap/w.Kernel[1]*w.Dilation[0], tap%w.Kernel[1]*w.Dilation[1]
		u.taps = append(u.taps, [5]int32{
			int32(dy), int32(dx), int32(channel*plane + dy*w.Wide + dx), int32(k * nr), int32(ceilDiv(steps-k, size)),
		})
	}
	y, x := c0/w.OutWide, c0%w.OutWide
	for j := c0; j < c1; j += nr {
		first, regular := (y*w.Stride[0]-w.Pad[0])*w.Wide+x*w.Stride[1]-w.Pad[1], true
		for i := range nr {
			top, left := y*w.Stride[0]-w.Pad[0], x*w.Stride[1]-w.Pad[1]
			offset := top*w.Wide + left - first
			if j+i >= c1 { // A window below the image reads nothing.
				top, offset = w.High, i*w.Stride[1]
			}
			u.windows[0][i], u.windows[1][i], u.windows[2][i] = int32(top), int32(left), int32(offset)
			regular = regular && offset == i*w.Stride[1]
			x++
			if x == w.OutWide {
				y, x = y+1, 0
			}
		}
		unfold := unfoldGather
		if regular && w.Stride[1] == 1 {
			unfold = unfoldAdjacent
		} else if regular && w.Stride[1] == 2 {
			unfold = unfoldEvens
		}
		unfold(len(u.taps), &u.taps[0], &u.windows, &image[k0/size*plane], first, w.High, w.Wide,
			&panels[(j-c0)*steps], size*nr)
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
	if w.Stride[1] == 2 && o.maxPoolEvens(w, i) {
		return true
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
				raise(s.sums[from:to], line[left+from:left+to])
			}
		}
	}
	subsampleSIMD(frow(o.dst, i, w.OutWide), s.sums, w.Stride[1])
	return true
}

// maxPoolEvens is maxPoolSIMD for the usual stride of 2. It returns false unless enough windows lie inside the row.
func (o *call) maxPoolEvens(w *kernel.Window, i int) bool {
	top := i%w.OutHigh*w.Stride[0] - w.Pad[0]
	y0, y1 := taps(top, w.Dilation[0], w.Kernel[0], w.High)
	x0, x1 := taps(-w.Pad[1], 2, w.OutWide, w.Wide-span(w, 1))
	if y0 >= y1 || x1-x0 < 8 {
		return false
	}
	line, dst := frow(o.a, i/w.OutHigh, w.High*w.Wide)[(top+y0*w.Dilation[0])*w.Wide:], frow(o.dst, i, w.OutWide)
	for x := x0; x < x1; x += 8 {
		x = min(x, x1-8) // The last vector may overlap the one before it.
		maxEvens8(&dst[x], &line[2*x-w.Pad[1]], y1-y0, w.Dilation[0]*w.Wide, w.Kernel[1], w.Dilation[1])
	}
	o.poolColumns(w, i, 0, x0)
	o.poolColumns(w, i, x1, w.OutWide)
	return true
}

// raise replaces each element of most with the matching one of v, if that is larger or NaN.
func raise(most, v []float32) {
	n := len(v)
	if n < 8 {
		combineStrided(kernel.Most, most, most, v, 1, 1)
		return
	}
	binaryMost8(n&^7, &most[0], &most[0], &v[0], 32, 32)
	binaryMost8(8, &most[n-8], &most[n-8], &v[n-8], 32, 32) // The last vector may overlap the one before it.
}

func (o *call) subsample(dst, src []float32, step int) {
	if o.simd {
		subsampleSIMD(dst, src, step)
	} else {
		subsample(dst, src, step)
	}
}

// addSpacedSIMD adds a prefix of src to elements of dst that are step apart, and returns the length of that prefix. It
// may add +0 to those between them, which changes no sum that started from +0.
func (o *call) addSpacedSIMD(dst, src []float32, step int) int {
	if !o.simd || step > 2 {
		return 0
	}
	n := min(len(src), len(dst)>>(step-1)) &^ 7
	if n > 0 && step == 1 {
		add8(n, &dst[0], &dst[0], &src[0])
	} else if n > 0 {
		addEvens8(n, &dst[0], &src[0])
	}
	return n
}
