package simt

import (
	"math/bits"

	"idlemesh/gpu/kernel"
)

// array plans a command of an array kernel.
func (p *Plan) array(name string) {
	const lanes = 16
	c := &p.c
	m, n, k, l := uint64(c.M), uint64(c.N), uint64(c.K), uint64(c.L)
	switch c.Op {
	case kernel.ArrayMap:
		p.threads(name, m*n*k*l)
	case kernel.ArrayReduce:
		p.threads(name, m*k*lanes)
	case kernel.ArrayScan, kernel.ArraySolve:
		p.threads(name, m*k)
	case kernel.ArraySort:
		p.arraySort()
	case kernel.ArrayGather:
		p.threads(name, m*n*k)
	case kernel.ArraySearch:
		p.threads(name, n)
	case kernel.ArrayScatter:
		p.arrayScatter()
	case kernel.ArrayGemm:
		if c.Dst.Type == kernel.I64 {
			name = "array_gemm_integers"
		}
		p.run(name, l*p.tiles(m, n))
	case kernel.ArrayCorrelate:
		height := c.Params[kernel.CorrelateHeight] - c.Params[kernel.CorrelateFilterHeight] + 1
		width := c.Params[kernel.CorrelateWidth] - c.Params[kernel.CorrelateFilterWidth] + 1
		p.threads(name, m*n*uint64(height)*uint64(width))
	case kernel.ArrayFFT:
		p.arrayFFT()
	case kernel.ArrayUntangle:
		p.threads(name, m*(n+1)*l)
	default: // A work-group has one block.
		p.run(name, max(m, 1))
	}
}

func (p *Plan) arraySort() {
	const elementBytes = 2 * (8 + 4)
	m, n := uint64(p.c.M), uint64(p.c.N)
	batch := batchSize(m, elementBytes*n)
	p.needScratch(elementBytes * n * batch)
	for first := uint64(0); first < m; first += batch {
		rows, side := min(batch, m-first), uint32(0)
		p.threads("array_sort_keys", rows*n, uint32(first), uint32(rows))
		for run := uint64(1); run < n; run *= 2 {
			p.threads("array_sort_merge", rows*n, uint32(first), uint32(rows), side, uint32(run))
			side ^= 1
		}
		p.threads("array_sort", rows*uint64(p.c.K), uint32(first), uint32(rows), side)
	}
}

// arrayScatter divides the rows among up to a wave of threads, each of which looks at all indices.
func (p *Plan) arrayScatter() {
	const indicesPerLaunch = 1 << 15
	n, k := uint64(p.c.N), uint64(p.c.K)
	classes := uint64(1) << (bits.Len64(max(1, min(uint64(p.c.L), waveThreads/k))) - 1)
	for first := uint64(0); first < n; first += indicesPerLaunch {
		p.threads("array_scatter", classes*k, uint32(first), uint32(min(n, first+indicesPerLaunch)), uint32(classes-1))
	}
}

func (p *Plan) arrayFFT() {
	const rootBytes = 16
	c := &p.c
	n, transforms := uint64(c.N), uint64(c.M)*uint64(c.K)*uint64(c.L)
	bothSides := 4 * uint64(c.Dst.Type.ElementSize()) * n
	batch := min(transforms, (scratchBudget-rootBytes*n)/bothSides)
	p.needScratch(rootBytes*n + bothSides*batch)
	p.threads("array_fft_roots", n)
	hasImaginary := min(uint32(c.B.Buffer), 1)
	for first := uint64(0); first < transforms; first += batch {
		count := min(batch, transforms-first)
		for s, side := uint32(1), uint32(0); s == 1 || s < c.N; side ^= 1 {
			radix := uint32(max(kernel.Radix(int(c.N/s)), 1))
			p.threads("array_fft", count*n/uint64(radix), uint32(first), uint32(count), radix, s, side, hasImaginary)
			s *= max(radix, 2)
		}
	}
}

// arrayDepth covers the array kernels.
func (p *Plan) arrayDepth(name string) (depth, bool) {
	c, q := &p.c, &p.next.Args.Q
	m, n, k := uint64(c.M), uint64(c.N), uint64(c.K)
	switch name {
	case "array_map":
		return unsliced(kernel.MaxProgram + p.checker.Cost(c).FLOP/(m*n*k*uint64(c.L))), true
	case "array_reduce":
		return unsliced(n / 8), true
	case "array_scan":
		return unsliced(2 * n), true
	case "array_gather", "array_sort_keys", "array_sort", "array_fft_roots":
		return unsliced(0), true
	case "array_sort_merge", "array_search", "array_fft", "array_untangle":
		return unsliced(32), true
	case "array_scatter":
		return unsliced(4 * uint64(q[1]-q[0])), true
	case "array_gemm", "array_gemm_integers":
		return unsliced(2 * k), true
	case "array_correlate":
		filter := uint64(c.Params[kernel.CorrelateFilterHeight]) * uint64(c.Params[kernel.CorrelateFilterWidth])
		return unsliced(2 * k * filter), true
	case "array_cholesky", "array_solve":
		return unsliced(n * n), true
	case "array_lu":
		return unsliced(n * (uint64(p.GroupSize) + n*ceilDiv(k, uint64(p.GroupSize))/4)), true
	case "array_qr":
		return unsliced(2 * n * k), true
	case "array_jacobi":
		return unsliced(8 * kernel.MaxPanel * kernel.MaxPanel), true
	}
	return depth{}, false
}
