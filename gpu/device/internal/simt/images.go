package simt

import "idlemesh/gpu/kernel"

func (p *Plan) images(name string) {
	c, w := &p.c, p.c.Window()
	m, n, k, pixels := uint64(c.M), uint64(c.N), uint64(c.K), uint64(w.OutHigh)*uint64(w.OutWide)
	switch c.Op {
	case kernel.Conv2D:
		groups := uint64(max(c.L, 1))
		if filters := n / groups; filters >= 16 { // With fewer filters, the tiles would be mostly empty.
			p.run("conv2d_wide", groups*p.tiles(filters, m*pixels))
			return
		}
		p.threads(name, m*n*pixels)
	case kernel.Pool2D:
		p.threads(name, m*pixels)
	case kernel.Im2col:
		p.threads(name, m*k*pixels*uint64(w.Kernel[0])*uint64(w.Kernel[1]))
	case kernel.Conv2DBackFilter:
		weights := n * k / uint64(max(c.L, 1)) * uint64(w.Kernel[0]) * uint64(w.Kernel[1])
		// Short runs let one launch have many weights, which a large GPU needs to be busy.
		length := max(1<<10, min(maxChain, maxSteps/2/ceilDiv(weights, waveThreads)))
		for run := range ceilDiv(m*pixels, length) {
			p.threads(name, weights, uint32(run), uint32(length))
		}
	default:
		high, backHigh := strides(w.Stride[0], w.Dilation[0])
		wide, backWide := strides(w.Stride[1], w.Dilation[1])
		p.threads(name, m*k*uint64(w.High)*uint64(w.Wide), high, wide, backHigh, backWide)
	}
}

// strides returns two values that the backward convolution kernel needs. The first is the distance between the filter
// taps that touch one input position. The second is the modular inverse of the dilation, modulo that distance. Stride
// and dilation are first divided by their GCD.
func strides(stride, dilation int) (step, inverse uint32) {
	common, rest := stride, dilation
	for rest != 0 {
		common, rest = rest, common%rest
	}
	stride, dilation = stride/common, dilation/common
	// This is the extended Euclidean algorithm. Modulo the stride, it maintains a ≡ x·dilation and b ≡ y·dilation.
	a, b, x, y := stride, dilation%stride, 0, 1
	for b != 0 {
		a, b, x, y = b, a%b, y, x-a/b*y
	}
	return uint32(stride), uint32((x%stride + stride) % stride)
}
