package cpu

import (
	"math"

	"idlemesh/gpu/device/cpu/internal/fma32"
	"idlemesh/gpu/kernel"
)

const (
	// blockK is the number of terms along k that are accumulated with FMAs before the partial sum is added to the
	// total. It affects rounding, so kernel.Specs specifies it.
	blockK = kernel.ChainLength
	// panelCols is the number of columns accumulated at once, to hide FMA latency. It does not affect results.
	panelCols = 4
	// panelRows is the number of rows that share a packed panel of B.
	panelRows = 64
)

// A matrix is a strided view: element (r, c) is at index r·rowStride + c·colStride.
type matrix struct {
	v                    []float32
	half                 []uint16 // used instead of v if the elements are BF16
	rowStride, colStride int
}

func rowMajor(v []float32, rowStride int) matrix {
	return matrix{v: v, rowStride: rowStride, colStride: 1}
}

func (m matrix) transposed() matrix {
	m.rowStride, m.colStride = m.colStride, m.rowStride
	return m
}

// sub returns the rows × columns submatrix at (r, c). BF16 elements are copied and converted to float32.
func (m matrix) sub(r, c, rows, columns int) matrix {
	at := r*m.rowStride + c*m.colStride
	if m.half == nil {
		return matrix{v: m.v[at:], rowStride: m.rowStride, colStride: m.colStride}
	}
	p := matrix{v: make([]float32, rows*columns), rowStride: columns, colStride: 1}
	if m.colStride != 1 { // Keep the source's column-major order.
		p.rowStride, p.colStride = 1, rows
	}
	for i := range rows {
		for j := range columns {
			p.v[i*p.rowStride+
				j*p.colStride] = math.Float32frombits(uint32(m.half[at+i*m.rowStride+j*m.colStride]) << 16)
		}
	}
	return p
}

func (o *call) matrix(w []uint32, t kernel.DType, cols int, ld uint32, trans bool) matrix {
	m := matrix{rowStride: cols, colStride: 1}
	if t == kernel.BF16 {
		m.half = halves(w)
	} else {
		m.v = floats(w)
	}
	if ld != 0 {
		m.rowStride = int(ld)
	}
	if trans {
		m.rowStride, m.colStride = 1, m.rowStride
	}
	return m
}

// A matmul describes one matrix multiplication of a possibly batched GEMM.
type matmul struct {
	m, n, k     int
	a, b, dst   matrix
	bias        []float32
	alpha, beta float32
	act         uint16
	prepacked   bool // b holds panels, which only directTask supports; see layout

	// The remaining fields describe a convolution.
	rowBias  []float32      // one element for each row, added before the activation
	residual []float32      // has the layout of dst, and is added after rowBias; only directTask supports it
	image    *kernel.Window // if not nil, b holds an image, and B is its im2col matrix
}

func (o *call) gemm() {
	c := o.c
	m, n, k := int(c.M), int(c.N), int(c.K)
	ta, tb := c.Flags&kernel.TransA != 0, c.Flags&kernel.TransB != 0
	p := matmul{m: m, n: n, k: k, bias: floats(o.d), prepacked: o.prepacked}
	p.act = c.Flags & (kernel.FlagReLU | kernel.FlagGELU)
	p.a = o.matrix(o.a, c.A.Type, pick(ta, m, k), c.Params[kernel.GemmLeadA], ta)
	p.b = o.matrix(o.b, c.B.Type, pick(tb, k, n), c.Params[kernel.GemmLeadB], tb)
	p.dst = o.matrix(o.dst, kernel.F32, n, c.Params[kernel.GemmLeadDst], false)
	p.alpha, p.beta = math.Float32frombits(c.Params[kernel.GemmAlpha]), math.Float32frombits(c.Params[kernel.GemmBeta])
	if c.Params[kernel.GemmAlpha] == 0 {
		p.alpha = 1
	}
	o.multiply(p, int(max(c.L, 1)))
}

// multiply computes a batch of matrix multiplications. The l parameter is the batch size, and p describes the first
// multiplication.
func (o *call) multiply(p matmul, l int) {
	o.p = p
	m, n, k := p.m, p.n, p.k
	switch {
	case m == 1:
		width := o.columnsPerTask(n, k, grain)
		o.grid = grid{colBlocks: ceilDiv(n, width), width: width, rowBlocks: 1, height: 1}
		o.forBlocks(o.grid.colBlocks*l, (*call).gemvBlock)
	case p.prepacked:
		o.multiplyPrepacked()
	case o.multiplyFewRows(l):
	case o.multiplyTiled(l):
	case o.simd:
		o.grid = o.tasks(m, n, k, l)
		o.forBlocks(o.grid.rowBlocks*o.grid.colBlocks*l, (*call).task)
	default:
		height := rowsPerTask(p)
		o.grid = grid{colBlocks: 1, width: n, rowBlocks: ceilDiv(m, height), height: height}
		o.forBlocks(o.grid.rowBlocks*l, (*call).rowBlock)
	}
}

// A grid divides a matrix into rowBlocks × colBlocks blocks, each with height × width elements.
type grid struct {
	rowBlocks, colBlocks, height, width int
	panels                              int // if not zero, the blocks share this many panels evenly and ignore width
	panelWidth                          int
}

// nr is the number of columns in a packed panel of B.
const nr = 16

// gridBlock returns the matmul that block i of the grid belongs to, and the block's row and column ranges.
func (o *call) gridBlock(i int) (p matmul, r0, r1, c0, c1 int) {
	g := o.grid
	p = o.p
	if b := i / (g.rowBlocks * g.colBlocks); b > 0 {
		p = p.batch(o.c, b)
	}
	r0, c0 = i/g.colBlocks%g.rowBlocks*g.height, i%g.colBlocks*g.width
	r1, c1 = min(p.m, r0+g.height), min(p.n, c0+g.width)
	if g.panels > 0 {
		j := i % g.colBlocks
		c0, c1 = j*g.panels/g.colBlocks*g.panelWidth, min(p.n, (j+1)*g.panels/g.colBlocks*g.panelWidth)
	}
	if p.a.half == nil && p.b.half == nil {
		return p, r0, r1, c0, c1
	}
	p.m, p.n = r1-r0, c1-c0
	p.a, p.b, p.dst = p.a.sub(r0, 0, p.m, p.k), p.b.sub(0, c0, p.k, p.n), p.dst.sub(r0, c0, p.m, p.n)
	if len(p.bias) > 0 {
		p.bias = p.bias[c0:]
	}
	return p, 0, p.m, 0, p.n
}

// ceilDiv returns n/size, rounded up.
func ceilDiv(n, size int) int { return (n + size - 1) / size }

// gemvBlock computes the i-th range of columns of a single-row matmul (GEMV), the main operation of token decoding.
func (o *call) gemvBlock(i int) {
	p, _, _, lo, hi := o.gridBlock(i)
	if !o.simd || !o.gemvSIMD(&p, lo, hi) {
		p.computeBlock(o.stop, 0, 1, lo, hi)
	}
}

func (o *call) rowBlock(i int) {
	p, r0, r1, c0, c1 := o.gridBlock(i)
	p.computeBlock(o.stop, r0, r1, c0, c1)
}

// columnsPerTask returns how many columns of a GEMV one thread processes at a time. The matrix has n columns of k
// elements, and the last argument is the minimum work per task. Tasks are kept large, because data prefetched past
// the end of a task is wasted. A large matrix gets two tasks per thread, so that fast threads can take over work from
// slow ones.
func (o *call) columnsPerTask(n, k, least int) int {
	const large = 1 << 20
	if n*k < large {
		return max(64, least/k/64*64, (n/o.threads+7)&^7)
	}
	return max(64, least/k/64*64, min(4096, n/(2*o.threads))/64*64)
}

// rowsPerTask returns how many rows one thread takes at a time: enough to amortize packing a panel, or all of them if
// the matmul is small.
func rowsPerTask(p matmul) int {
	if float64(p.m)*float64(p.n)*float64(p.k) <= grain {
		return min(p.m, panelRows)
	}
	return max(8, min(panelRows, p.m/4))
}

// A scratch holds the temporary buffers that one task needs.
type scratch struct {
	a, b, sums []float32
	image      []float32
	results    []float32 // results of the chunks of attentionPacked
	unfolder   unfolder
	guard      guard
	queue      stealingQueue
	//lint:ignore U1000 Only amd64 uses it.
	table *valueTable
	// These arrays hold the byte offsets of a chunk's KV cache pages and of some more, in B and after expansion.
	offsets, expanded [32]int
	//lint:ignore U1000 Only the NEON kernels use it.
	edge [96]float32
}

// getScratch takes a scratch from the pool. The caller must return it with o.scratch.Put.
func (o *call) getScratch() *scratch {
	s, _ := o.scratch.Get().(*scratch)
	if s == nil {
		s = new(scratch)
	}
	return s
}

// grow returns a slice of length n, reusing v if it has the capacity. It does not preserve the contents.
func grow(v []float32, n int) []float32 {
	if cap(v) < n {
		return make([]float32, n)
	}
	return v[:n]
}

// This method returns a view of m whose start is advanced by the given number of elements.
func (m matrix) from(at int) matrix {
	if m.half != nil {
		m.half = m.half[at:]
	} else {
		m.v = m.v[at:]
	}
	return m
}

// batch returns the i-th matmul of a batched GEMM.
func (p matmul) batch(c *kernel.Command, i int) matmul {
	if c.Op == kernel.Conv2D { // The batch runs over the groups of each image.
		groups := int(max(c.L, 1))
		p.a, p.dst = p.a.from(i%groups*p.m*p.k), p.dst.from(i*p.m*p.n)
		p.b = p.b.from(i * int(c.K) / groups * p.b.rowStride)
		if len(p.rowBias) > 0 {
			p.rowBias = p.rowBias[i%groups*p.m:]
		}
		if len(p.residual) > 0 {
			p.residual = p.residual[i*p.m*p.n:]
		}
		return p
	}
	p.a = p.a.from(i * int(c.Params[kernel.GemmBatchA]))
	p.b = p.b.from(i * int(c.Params[kernel.GemmBatchB]))
	p.dst = p.dst.from(i * int(c.BatchStride()))
	return p
}

// computeBlock computes rows r0 to r1 and columns c0 to c1 in plain Go. It handles at most panelRows rows.
func (p *matmul) computeBlock(stop <-chan struct{}, r0, r1, c0, c1 int) {
	var panel [blockK * panelCols]float64
	var acc [panelRows][panelCols]float32
	for j := c0; j < c1; j += panelCols {
		if stopped(stop) {
			return
		}
		w := min(panelCols, c1-j)
		clear(acc[:r1-r0])
		for k0 := 0; k0 < p.k; k0 += blockK {
			k1 := min(p.k, k0+blockK)
			if r1-r0 == 1 && p.b.rowStride == 1 && w == panelCols {
				p.dotUnpacked(&acc[0], r0, j, k0, k1)
				continue
			}
			p.pack(&panel, k0, k1, j, w)
			for i := r0; i < r1; i++ {
				dotPanel(&acc[i-r0], p.a.v[i*p.a.rowStride+k0*p.a.colStride:], p.a.colStride, panel[:(k1-k0)*panelCols])
			}
		}
		for i := r0; i < r1; i++ {
			p.store(i, j, acc[i-r0][:w])
		}
	}
}

// pack copies rows k0 to k1 of B's columns j to j+w into a contiguous, zero-padded panel.
func (p *matmul) pack(panel *[blockK * panelCols]float64, k0, k1, j, w int) {
	for x := range panelCols {
		if x >= w {
			for k := range k1 - k0 {
				panel[k*panelCols+x] = 0
			}
			continue
		}
		at := k0*p.b.rowStride + (j+x)*p.b.colStride
		for k := range k1 - k0 {
			panel[k*panelCols+x] = float64(p.b.v[at])
			at += p.b.rowStride
		}
	}
}

// dotPanel adds to acc the dot products of one row of A with the four columns of a packed panel. The step parameter
// is the stride between the row's elements. The fma function is inlined by hand for the four accumulators.
func dotPanel(acc *[panelCols]float32, a []float32, step int, panel []float64) {
	var s0, s1, s2, s3 float64
	at := 0
	for ; len(panel) >= panelCols; panel = panel[panelCols:] {
		x, q := float64(a[at]), (*[panelCols]float64)(panel)
		p0, p1, p2, p3 := x*q[0], x*q[1], x*q[2], x*q[3]
		t0, t1, t2, t3 := p0+s0, p1+s1, p2+s2, p3+s3
		if fma32.MayDoubleRound(t0) || fma32.MayDoubleRound(t1) || fma32.MayDoubleRound(t2) || fma32.MayDoubleRound(t3) {
			s0, s1 = float64(fma32.RoundToOdd(p0, s0)), float64(fma32.RoundToOdd(p1, s1))
			s2, s3 = float64(fma32.RoundToOdd(p2, s2)), float64(fma32.RoundToOdd(p3, s3))
		} else {
			s0, s1, s2, s3 = float64(float32(t0)), float64(float32(t1)), float64(float32(t2)), float64(float32(t3))
		}
		at += step
	}
	acc[0] += float32(s0)
	acc[1] += float32(s1)
	acc[2] += float32(s2)
	acc[3] += float32(s3)
}

// dotUnpacked is like dotPanel, but reads four contiguous columns of B directly. Packing does not pay off for a
// single row.
func (p *matmul) dotUnpacked(acc *[panelCols]float32, i, j, k0, k1 int) {
	n := k1 - k0
	a, step := p.a.v[i*p.a.rowStride+k0*p.a.colStride:], p.a.colStride
	at := j*p.b.colStride + k0
	b0, b1 := p.b.v[at:][:n], p.b.v[at+p.b.colStride:][:n]
	b2, b3 := p.b.v[at+2*p.b.colStride:][:n], p.b.v[at+3*p.b.colStride:][:n]
	var s0, s1, s2, s3 float64
	for k := range n {
		x := float64(a[k*step])
		p0, p1, p2, p3 := x*float64(b0[k]), x*float64(b1[k]), x*float64(b2[k]), x*float64(b3[k])
		t0, t1, t2, t3 := p0+s0, p1+s1, p2+s2, p3+s3
		if fma32.MayDoubleRound(t0) || fma32.MayDoubleRound(t1) || fma32.MayDoubleRound(t2) || fma32.MayDoubleRound(t3) {
			s0, s1 = float64(fma32.RoundToOdd(p0, s0)), float64(fma32.RoundToOdd(p1, s1))
			s2, s3 = float64(fma32.RoundToOdd(p2, s2)), float64(fma32.RoundToOdd(p3, s3))
		} else {
			s0, s1, s2, s3 = float64(float32(t0)), float64(float32(t1)), float64(float32(t2)), float64(float32(t3))
		}
	}
	acc[0] += float32(s0)
	acc[1] += float32(s1)
	acc[2] += float32(s2)
	acc[3] += float32(s3)
}

// store applies alpha, beta, the bias and the activation to sums, and writes them to row i starting at column j.
func (p *matmul) store(i, j int, sums []float32) {
	dst := p.dst.v[i*p.dst.rowStride+j:][:len(sums)]
	for x, v := range sums {
		if p.alpha != 1 {
			v = float32(p.alpha * v)
		}
		if p.beta != 0 {
			v = fma(p.beta, dst[x], v)
		}
		if len(p.bias) != 0 {
			v += p.bias[j+x]
		}
		dst[x] = canon(activate(p.act, v))
	}
}

func activate(act uint16, v float32) float32 {
	switch act {
	case kernel.FlagReLU:
		if v > 0 || v != v {
			return v
		}
		return 0
	case kernel.FlagGELU:
		return gelu(v)
	case kernel.FlagSiLU:
		return silu(v)
	}
	return v
}

func pick[T any](yes bool, a, b T) T {
	if yes {
		return a
	}
	return b
}
