package cpu

import "idlemesh/gpu/kernel"

// im2col runs Im2col or Col2im. A block has whole planes, so no two threads add to the same element.
func (o *call) im2col() {
	w := o.c.Window()
	o.n, o.size = int(o.c.M)*int(o.c.K), max(1, grain/(w.Kernel[0]*w.Kernel[1]*w.OutHigh*w.OutWide))
	o.forBlocks(ceilDiv(o.n, o.size), (*call).im2colBlock)
}

// A tapRegion is the rectangle of windows in which one filter position lies inside the image.
type tapRegion struct {
	high, wide    int
	window, pixel int // offsets of its first element in a row of the matrix and in a plane
	windowsPerRow int
	down, right   int // distances between its pixels
}

func regionOf(w *kernel.Window, tap int) tapRegion {
	top, left := tap/w.Kernel[1]*w.Dilation[0]-w.Pad[0], tap%w.Kernel[1]*w.Dilation[1]-w.Pad[1]
	y0, y1 := taps(top, w.Stride[0], w.OutHigh, w.High)
	x0, x1 := taps(left, w.Stride[1], w.OutWide, w.Wide)
	if y0 >= y1 || x0 >= x1 {
		return tapRegion{}
	}
	return tapRegion{high: y1 - y0, wide: x1 - x0, window: y0*w.OutWide + x0, windowsPerRow: w.OutWide,
		pixel: (top+y0*w.Stride[0])*w.Wide + left + x0*w.Stride[1], down: w.Stride[0] * w.Wide, right: w.Stride[1]}
}

func (o *call) im2colBlock(b int) {
	w, images, channels := o.c.Window(), int(o.c.M), int(o.c.K)
	size, pixels, windows := w.Kernel[0]*w.Kernel[1], w.High*w.Wide, w.OutHigh*w.OutWide
	lo, hi := b*o.size, min(o.n, (b+1)*o.size)
	for tap := 0; tap < size && !stopped(o.stop); tap++ {
		r := regionOf(&w, tap)
		for i, channel, image := lo, lo/images, lo%images; i < hi; i++ {
			plane, line := image*channels+channel, (channel*size+tap)*images+image
			if image++; image == images {
				channel, image = channel+1, 0
			}
			if o.c.Op == kernel.Im2col {
				o.gather(&r, frow(o.dst, line, windows), frow(o.a, plane, pixels))
				continue
			}
			dst := frow(o.dst, plane, pixels)
			if tap == 0 {
				clear(dst)
			}
			o.scatter(&r, dst, frow(o.a, line, windows))
		}
	}
}

// shortestSIMDRow is the length below which calling a SIMD kernel costs more than it saves.
const shortestSIMDRow = 12

func (o *call) gather(r *tapRegion, row, plane []float32) {
	if r.high*r.wide < len(row) {
		clear(row)
	}
	if r.right == 1 && r.down == r.windowsPerRow { // One copy covers all rows, and the gaps between them are zeroed again.
		run := row[r.window:][:(r.high-1)*r.down+r.wide]
		copy(run, plane[r.pixel:])
		for x := r.wide; x < r.down; x++ {
			for at := x; at < len(run); at += r.down {
				run[at] = 0
			}
		}
		return
	}
	for y := range r.high {
		dst, src := row[r.window+y*r.windowsPerRow:][:r.wide], plane[r.pixel+y*r.down:]
		if r.wide >= shortestSIMDRow {
			o.subsample(dst, src, r.right)
		} else {
			subsample(dst, src, r.right)
		}
	}
}

func (o *call) scatter(r *tapRegion, plane, row []float32) {
	for y := range r.high {
		dst, src := plane[r.pixel+y*r.down:], row[r.window+y*r.windowsPerRow:][:r.wide]
		for x, step := o.addSpacedSIMD(dst, src, r.right), r.right; x < len(src); x++ {
			dst[x*step] = canon(dst[x*step] + src[x])
		}
	}
}
