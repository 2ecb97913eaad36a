package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// maxIm2colElements limits the size of the im2col buffer.
const maxIm2colElements = 1 << 20

// conv2d computes a convolution. Without SIMD kernels it runs im2col and a GEMM for each image and channel group.
func (o *call) conv2d() {
	if o.conv2dSIMD() {
		return
	}
	c := o.c
	w, groups := c.Window(), int(max(c.L, 1))
	channels, filters := int(c.K)/groups, int(c.N)/groups
	depth, pixels := channels*w.Kernel[0]*w.Kernel[1], w.OutHigh*w.OutWide
	at := max(minIm2colColumns, maxIm2colElements/depth)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, depth*min(at, pixels))
	o.conv = convolution{w, s.image, depth, 0, 0}
	for i := range int(c.M) * groups {
		o.conv.from = i * channels * w.High * w.Wide
		for p := 0; p < pixels && !stopped(o.stop); p += at {
			n := min(at, pixels-p)
			o.conv.firstPixel = p
			o.conv.columns = s.image[:depth*n]
			o.forRows(depth, n, (*call).im2colRow)
			g := i % groups
			o.multiply(matmul{m: filters, n: n, k: depth, alpha: 1,
				a: matrix{v: floats(o.b)[g*filters*depth:], rowStride: depth, colStride: 1}, b: matrix{
					v: o.conv.columns, rowStride: n, colStride: 1,
				},
				dst: matrix{v: floats(o.dst)[i*filters*pixels+p:], rowStride: pixels, colStride: 1}}, 1)
		}
	}
	if o.d != nil || c.Flags != 0 {
		o.forRows(int(c.M)*int(c.N), 20*pixels, (*call).convEpilogue)
	}
}

const minIm2colColumns = 64

// A convolution holds the im2col state that the tasks of one conv2d share.
type convolution struct {
	kernel.Window
	columns                 []float32
	depth, from, firstPixel int
}

// An unfolder holds the tables with which the SIMD kernels pack 16 columns of an im2col matrix straight from the image.
type unfolder struct {
	// taps holds, for each filter position in a block of rows: its y and x in the window, its offset in the image, its
	// offset in the panel, and the number of channels that the block has for it.
	taps [][5]int32
	// windows holds the top edge of each window, its left edge, and its offset in the image from the first window.
	windows [3][16]int32
}

// im2colRow fills row i of the im2col matrix with the input values that filter weight i is multiplied by.
func (o *call) im2colRow(i int) {
	v := &o.conv
	n := len(v.columns) / v.depth
	unfold(v.columns[i*n:][:n], floats(o.a)[v.from:], &v.Window, i, v.firstPixel, subsample)
}

// unfold fills a part of row i of an image's im2col matrix, beginning at the given output pixel.
func unfold(row, image []float32, w *kernel.Window, i, pixel int, sample sampler) {
	kh, kw, step := w.Kernel[0], w.Kernel[1], w.Stride[1]
	channel, dy, dx := i/(kh*kw), i/kw%kh*w.Dilation[0]-w.Pad[0], i%kw*w.Dilation[1]-w.Pad[1]
	plane := image[channel*w.High*w.Wide:][:w.High*w.Wide]
	if w.Stride == [2]int{1, 1} && w.OutWide == w.Wide {
		shift(row, plane, w.Wide, pixel, dy, dx)
		return
	}
	first, end := taps(dx, step, w.OutWide, w.Wide) // These output columns read inside the image.
	clear(row)
	y := pixel/w.OutWide*w.Stride[0] + dy
	// The variable at is the position in row of each output line's column 0.
	for at := -(pixel % w.OutWide); at < len(row); y, at = y+w.Stride[0], at+w.OutWide {
		if from, to := max(at+first, 0), min(at+end, len(row)); y >= 0 && y < w.High && from < to {
			sample(row[from:to], plane[y*w.Wide+(from-at)*step+dx:], step)
		}
	}
}

// A sampler fills dst with the elements of src that are step apart.
type sampler func(dst, src []float32, step int)

func subsample(dst, src []float32, step int) {
	for x := range dst {
		dst[x] = src[x*step]
	}
}

// shift is unfold for an output that is as wide as the image, with a stride of 1. The row is then one run of the
// image, except for the columns that wrap around to a neighbouring line.
func shift(row, plane []float32, width, pixel, dy, dx int) {
	start := pixel + dy*width + dx
	from := min(max(-start, 0), len(row))
	clear(row[:from])
	clear(row[from+copy(row[from:], plane[min(max(start, 0), len(plane)):]):])
	left, right := 0, min(-dx, width) // These columns lie outside the image.
	if dx > 0 {
		left, right = max(width-dx, 0), width
	}
	for at := -(pixel % width); at < len(row) && left < right; at += width {
		for x := max(at+left, 0); x < min(at+right, len(row)); x++ {
			row[x] = 0
		}
	}
}

// convEpilogue applies the bias and the activation to one output channel of one image.
func (o *call) convEpilogue(i int) {
	n := int(o.c.Params[kernel.WindowOutHeight]) * int(o.c.Params[kernel.WindowOutWidth])
	act := o.c.Flags & (kernel.FlagReLU | kernel.FlagGELU)
	bias := float32(0)
	if o.d != nil {
		bias = floats(o.d)[i%int(o.c.N)]
	}
	dst := frow(o.dst, i, n)
	for j, v := range dst {
		if o.d != nil {
			v += bias
		}
		dst[j] = canon(activate(act, v))
	}
}

// pool2d computes output row i, counting rows across all images.
func (o *call) pool2d(i int) {
	w := o.c.Window()
	if o.c.Params[kernel.PoolFunction] == kernel.ReduceMax && o.maxPoolSIMD(&w, i) {
		return
	}
	o.poolColumns(&w, i, 0, w.OutWide)
}

// poolColumns computes the columns x0 to x1 of output row i.
func (o *call) poolColumns(w *kernel.Window, i, x0, x1 int) {
	f, image := o.c.Params[kernel.PoolFunction], frow(o.a, i/w.OutHigh, w.High*w.Wide)
	dst := frow(o.dst, i, w.OutWide)
	top := i%w.OutHigh*w.Stride[0] - w.Pad[0]
	y0, y1 := taps(top, w.Dilation[0], w.Kernel[0], w.High)
	for x := x0; x < x1; x++ {
		left := x*w.Stride[1] - w.Pad[1]
		sum, most, inside := float32(0), float32(math.Inf(-1)), 0
		k0, k1 := taps(left, w.Dilation[1], w.Kernel[1], w.Wide)
		for ky := y0; ky < y1; ky++ {
			line := image[(top+ky*w.Dilation[0])*w.Wide:]
			for kx := k0; kx < k1; kx++ {
				v := line[left+kx*w.Dilation[1]]
				sum, most, inside = sum+v, larger(most, v), inside+1
			}
		}
		switch f {
		case kernel.ReduceMax:
			dst[x] = canon(most)
		case kernel.ReduceMean:
			dst[x] = canon(sum / float32(inside))
		default:
			dst[x] = canon(sum / float32(w.Kernel[0]*w.Kernel[1]))
		}
	}
}

// taps returns the range of filter positions (taps) that fall inside the image. Tap j is at the image coordinate
// start + j·step. Callers loop over only this range, because a filter can be far larger than the image.
func taps(start, step, kernel, image int) (first, end int) {
	if start < 0 {
		first = ceilDiv(-start, step)
	}
	return first, min(kernel, ceilDiv(max(0, image-start), step))
}

func (o *call) batchnorm(i int) {
	n, k := int(o.c.N), int(o.c.K)
	p := floats(o.b)
	at := i % n
	factor := p[at] / sqrt(p[3*n+at]+o.param(kernel.NormEpsilon))
	mean, bias := p[2*n+at], p[n+at]
	dst := frow(o.dst, i, k)
	for j, v := range frow(o.a, i, k) {
		dst[j] = canon(fma(v-mean, factor, bias))
	}
}
