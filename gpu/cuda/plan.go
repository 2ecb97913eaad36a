// Package cuda runs kernels on NVIDIA GPUs using only the CUDA driver API. The driver is loaded at run time, so
// building needs no CUDA toolkit and the same binary runs without a GPU, where Open returns an error.
//
// The kernels are written in OpenCL C in the kernels directory and embedded as PTX, which the driver JIT-compiles.
// They follow the arithmetic in kernel.Table, except that long sums are split among the threads of a work-group. Like
// cpu.Backend, a Backend trusts its caller to validate commands. It is safe for concurrent use, but launches that
// share buffers must not overlap.
package cuda

import (
	"math"
	"math/bits"

	"idlemesh/gpu/kernel"
)

// kernelArgs is the argument struct that every kernel receives. Its layout must match the C type "call" in
// kernels/base.cl.
type kernelArgs struct {
	Op, Flags    uint32
	Dst, A, B, C uint32 // element types
	M, N, K, L   uint32
	Params       [10]uint32
	Q            [6]uint32 // extra arguments, documented at each kernel
}

// A launch is one kernel launch, or a cuBLAS call if function is 0. It mirrors the struct in driver.h. Each
// work-group has groupSize threads.
type launch struct {
	function uint64
	groups   uint64
	addrs    [5]uint64 // device addresses of Dst, A, B, C and scratch memory
	args     kernelArgs
}

const (
	groupSize = 256 // threads per work-group
	// scratchBudget is the target size in bytes of the scratch memory for intermediate results between launches.
	// Larger work is split into batches, although a single item may exceed the budget.
	scratchBudget = 64 << 20
)

// entryPoints maps an Op to its kernel function if that function's name differs from the name in kernel.Table.
var entryPoints = map[kernel.Op]string{
	kernel.Add: "pairwise", kernel.Mul: "pairwise", kernel.LogSoftmax: "softmax",
	kernel.GemmQ8: "gemm_blocks", kernel.GemmQ4: "gemm_blocks", kernel.RMSNormBack: "norm_back",
	kernel.LayerNormBack: "norm_back",
}

// A plan is the sequence of launches that executes a command list.
type plan struct {
	compile   func(name string) (uint64, error)
	functions map[string]uint64 // handles of the kernels compiled so far
	cuBLAS    bool              // whether to use cuBLAS for eligible GEMMs
	launches  []launch
	scratch   uint64 // largest scratch size of any launch, in bytes
	err       error  // first error from compile

	c    kernel.Command
	next launch
}

// add appends the kernel launches that execute command c. The array holds the device addresses of the command's four
// operands.
func (p *plan) add(c *kernel.Command, at [4]uint64) {
	p.c = *c
	p.next = launch{addrs: [5]uint64{at[0], at[1], at[2], at[3]}, args: kernelArgs{
		Op: uint32(c.Op), Flags: uint32(c.Flags), Dst: uint32(c.Dst.Type), A: uint32(c.A.Type), B: uint32(c.B.Type),
		C: uint32(c.C.Type),
		M: c.M, N: c.N, K: c.K, L: c.L, Params: c.Params}}
	name := entryPoints[c.Op]
	if name == "" {
		name = kernel.Find(c.Op).Name
	}
	m, n, k, l := uint64(c.M), uint64(c.N), uint64(c.K), uint64(c.L)
	switch c.Op {
	case kernel.Gemm:
		p.gemm()
	case kernel.GemmQ8, kernel.GemmQ4, kernel.GemmI8:
		p.run(name, m*ceilDiv(n, 8))
	case kernel.GemmGGUF:
		p.gemmWeights()
	case kernel.GetRows:
		p.threads(name, m*n, uint32(c.A.Type.Format().Bytes))
	case kernel.Quantize:
		p.threads(name, m*n/kernel.Block)
	case kernel.Binary, kernel.Transpose:
		p.threads(name, m*n*k*l)
	case kernel.BatchNorm, kernel.RoPE:
		p.threads(name, m*n*k)
	case kernel.Random:
		p.threads(name, ceilDiv(m*n, 4))
	case kernel.GetRowsBack:
		remainders := max(1, min(64, 1<<14/c.N))
		p.threads(name, n*uint64(remainders), remainders)
	case kernel.Conv2D, kernel.Pool2D, kernel.Conv2DBackData, kernel.Conv2DBackFilter:
		p.images(name)
	case kernel.RMSNorm, kernel.LayerNorm, kernel.Softmax, kernel.LogSoftmax, kernel.SoftmaxBack, kernel.CrossEntropy,
		kernel.CrossEntropyBack, kernel.ArgMax:
		p.run(name, m)
	case kernel.Reduce:
		p.reduce()
	case kernel.RMSNormBack, kernel.LayerNormBack:
		p.normBack()
	case kernel.Attention, kernel.AttentionPaged:
		p.attention()
	case kernel.AttentionBack:
		p.attentionBack()
	case kernel.TopK:
		p.withSortKeys(true, func(rows uint64, q [5]uint32) { p.threads(name, rows*k, q[:]...) })
	case kernel.Sample:
		p.sample()
	default: // one thread per element
		p.threads(name, m*n)
	}
}

// run appends a launch of the named kernel with the given number of work-groups and extra arguments q.
func (p *plan) run(name string, groups uint64, q ...uint32) {
	f, ok := p.functions[name]
	if !ok && p.err == nil {
		f, p.err = p.compile(name)
	}
	p.next.function, p.next.groups = f, groups
	p.next.args.Q = [6]uint32{}
	copy(p.next.args.Q[:], q)
	p.launches = append(p.launches, p.next)
}

// threads is like run, but launches enough work-groups for n threads.
func (p *plan) threads(name string, n uint64, q ...uint32) { p.run(name, ceilDiv(n, groupSize), q...) }

// needScratch records that the current command needs the given number of bytes of scratch memory.
func (p *plan) needScratch(bytes uint64) { p.scratch = max(p.scratch, bytes) }

// ceilDiv returns n/size, rounded up.
func ceilDiv(n, size uint64) uint64 { return (n + size - 1) / size }

// groupColumns returns the number of columns that one work-group handles. It is the smaller of the two arguments,
// rounded up to a power of two.
func groupColumns(n, most uint32) uint32 { return 1 << bits.Len32(min(n, most)-1) }

// batchSize returns how many of n items fit in the scratch budget if each item takes the given number of bytes. The
// result is at least 1.
func batchSize(n, bytes uint64) uint64 { return max(1, min(n, scratchBudget/bytes)) }

// suitsCuBLAS reports whether c is a float32 GEMM with more than 8 rows and dimensions that cuBLAS accepts.
func suitsCuBLAS(c *kernel.Command) bool {
	const most = math.MaxInt32
	return c.Op == kernel.Gemm && c.A.Type == kernel.F32 && c.B.Type == kernel.F32 && c.M > 8 &&
		max(c.M, c.N, c.K, c.L, c.Params[0], c.Params[1], c.Params[2]) <= most
}

func (p *plan) gemm() {
	m, n, l := uint64(p.c.M), uint64(p.c.N), max(1, uint64(p.c.L))
	if p.cuBLAS && suitsCuBLAS(&p.c) {
		stride := p.c.BatchStride()
		p.next.function, p.next.args.Q = 0, [6]uint32{uint32(stride), uint32(stride >> 32)}
		p.launches = append(p.launches, p.next)
		p.threads("gemm_end", m*n*l)
		return
	}
	if p.c.M > 8 && (m*n*l > 4096 || p.c.K < 4096) {
		p.run("gemm", l*ceilDiv(m, 64)*ceilDiv(n, 64))
		return
	}
	columns := groupColumns(p.c.N, 32)
	// With one column per work-group, adjacent threads read adjacent words (coalesced access).
	if p.c.Flags&kernel.TransB != 0 {
		columns = 1
	}
	p.run("gemm_few", l*m*ceilDiv(n, uint64(columns)), columns)
}

func (p *plan) gemmWeights() {
	m, blocks, f := uint64(p.c.M), uint64(p.c.K/kernel.Block), p.c.B.Type.Format()
	row := 4 * blocks * uint64(kernel.Q8.BlockWords())
	batch := batchSize(m, row)
	for from := uint64(0); from < m; from += batch {
		rows := min(batch, m-from)
		if f.Group > 0 {
			p.needScratch(rows * row)
			p.threads("gemm_gguf_rows", rows*blocks, uint32(from), uint32(rows))
		}
		p.run("gemm_gguf", ceilDiv(rows, 8)*ceilDiv(uint64(p.c.N), 8), uint32(from), uint32(rows), uint32(f.Bytes))
	}
}

func (p *plan) images(name string) {
	c, w := &p.c, p.c.Window()
	m, n, k, pixels := uint64(c.M), uint64(c.N), uint64(c.K), uint64(w.OutHigh)*uint64(w.OutWide)
	switch c.Op {
	case kernel.Conv2D:
		groups := uint64(max(c.L, 1))
		if filters := n / groups; filters >= 16 { // With fewer filters, the tiles would be mostly empty.
			p.run("conv2d_wide", groups*ceilDiv(filters, 64)*ceilDiv(m*pixels, 64))
			return
		}
		p.threads(name, m*n*pixels)
	case kernel.Pool2D:
		p.threads(name, m*pixels)
	case kernel.Conv2DBackFilter:
		p.run(name, n*k/uint64(max(c.L, 1))*uint64(w.Kernel[0])*uint64(w.Kernel[1]))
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

func (p *plan) reduce() {
	m, n, k, columns := uint64(p.c.M), uint64(p.c.N), uint64(p.c.K), groupColumns(p.c.K, 32)
	// A product reduction is not split among threads, because multiplying in a different order could make a partial
	// product underflow or overflow.
	if p.c.Params[0] == kernel.ProductOf {
		p.run("reduce", m*ceilDiv(k, groupSize), groupSize, 1)
		return
	}
	groups, pieces := m*ceilDiv(k, uint64(columns)), uint64(1)
	if groups < 128 { // There are too few work-groups to fill the GPU, so split each reduction.
		pieces = min(256, ceilDiv(n, 1<<12))
	}
	p.run("reduce", groups*pieces, columns, uint32(pieces))
	if pieces > 1 {
		p.needScratch(4 * m * pieces * k)
		p.run("reduce_pieces", groups, columns, uint32(pieces))
	}
}

func (p *plan) normBack() {
	m, columns := uint64(p.c.M), groupColumns(p.c.N, 32)
	batch := batchSize(m, 8)
	for from := uint64(0); from < m; from += batch {
		rows := min(batch, m-from)
		p.run("norm_back", rows, uint32(from), uint32(rows))
		p.run("norm_back_weights", ceilDiv(uint64(p.c.N), uint64(columns)), uint32(from), uint32(rows), columns)
	}
	p.needScratch(8 * batch)
}

func (p *plan) attention() {
	rows, heads := uint64(p.c.Params[1]), uint64(p.c.M)*uint64(p.c.N)
	groups := batchSize(heads, 4*rows)
	p.needScratch(4 * rows * groups)
	p.run("attention", groups, groupColumns(p.c.K, groupSize))
}

func (p *plan) attentionBack() {
	rows, pairs := uint64(p.c.Params[1]), uint64(p.c.M)*uint64(p.c.N)
	batch := batchSize(pairs, 8*rows)
	p.needScratch(8 * rows * batch)
	for from := uint64(0); from < pairs; from += batch {
		n := min(batch, pairs-from)
		q := []uint32{uint32(from), uint32(n), groupColumns(p.c.K, groupSize)}
		p.run("attention_back", n, q...)
		p.run("attention_back_cache", rows*uint64(p.c.L), q...)
	}
}

func (p *plan) sample() {
	temperature, topP := math.Float32frombits(p.c.Params[4]), math.Float32frombits(p.c.Params[5])
	if !(temperature > 0) {
		p.run("argmax", uint64(p.c.M))
		return
	}
	p.withSortKeys(p.c.K > 0 || topP > 0 && topP < 1, func(rows uint64, q [5]uint32) { p.run("sample", rows, q[:]...) })
}

// logLocalSort is log2 of the number of keys that one work-group sorts in local memory.
const logLocalSort = 9

// withSortKeys splits the rows into batches that fit in scratch memory. For each batch, it appends launches that
// build the sort keys and optionally sort them. It then passes the batch's row count and kernel arguments to the
// callback.
func (p *plan) withSortKeys(sorted bool, use func(rows uint64, q [5]uint32)) {
	logLen := uint32(max(logLocalSort, bits.Len32(p.c.N-1)))
	m, batch := uint64(p.c.M), batchSize(uint64(p.c.M), uint64(8)<<logLen)
	p.needScratch(batch * 8 << logLen)
	for from := uint64(0); from < m; from += batch {
		rows := min(batch, m-from)
		q := [5]uint32{uint32(from), uint32(rows), logLen, 1, logLocalSort}
		p.threads("ranks", rows<<logLen, q[:]...)
		if sorted {
			p.sort(rows, q)
		}
		use(rows, q)
	}
}

func (p *plan) sort(rows uint64, q [5]uint32) {
	logLen := q[2]
	groups := rows << (logLen - logLocalSort)
	p.run("sort_near", groups, q[:]...)
	for run := uint32(logLocalSort + 1); run <= logLen; run++ {
		q[3] = run
		for q[4] = run - 1; q[4] >= logLocalSort; q[4]-- {
			p.threads("sort_far", rows<<(logLen-1), q[:]...)
		}
		q[4] = run
		p.run("sort_near", groups, q[:]...)
	}
}
