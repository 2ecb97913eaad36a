// Package simt holds the kernels that the CUDA and OpenCL backends share, and plans their launches.
//
// The kernels are written in OpenCL C 1.2, and only the array kernels use double precision. The plain kernels run
// on any device, and give the bits that kernel.Specs specifies for every exact kernel. The fast kernels use NVIDIA's
// warp instructions, and a Tuner decides which of them a device runs. A Plan and a Tuner are not safe for concurrent
// use.
package simt

import (
	"cmp"
	"math/bits"

	"idlemesh/gpu/kernel"
)

// Args is the argument struct that every kernel receives. Its layout must match the C type "call" in kernels/base.cl.
type Args struct {
	Op, Flags    uint32
	Dst, A, B, C uint32 // element types
	M, N, K, L   uint32
	Params       [10]uint32
	Q            [6]uint32 // extra arguments, documented at each kernel

	// These are zero unless Plan.split has made several launches of one.
	FirstWave, Slices, Slice, Saved uint32
}

// A Launch is one kernel launch.
type Launch struct {
	Function uint64
	Groups   uint64
	Addrs    [5]uint64 // locations of Dst, A, B and C as given to Plan.Add, and a slot for that of the scratch memory
	Args     Args
	Buffers  [4]kernel.Buffer // those of Dst, A, B and C, for a backend whose locations are offsets
}

// The kernels can be compiled for work-groups of either size. The exact kernels give the same bits with both.
const (
	LargeGroup = 256
	SmallGroup = 64
)

// scratchBudget is the target size in bytes of the scratch memory for intermediate results between launches. Larger
// work is split into parts, although a single item may exceed the budget. Together with the table of a plan, it stays
// within keptScratch, which a backend holds on to between plans.
const scratchBudget, keptScratch = 63 << 20, 64 << 20

// entryPoints maps an Op to its kernel function if that function's name differs from the name in kernel.Specs.
var entryPoints = map[kernel.Op]string{
	kernel.Add: "pairwise", kernel.Mul: "pairwise", kernel.LogSoftmax: "softmax",
	kernel.GemmQ8: "gemm_blocks", kernel.GemmQ4: "gemm_blocks", kernel.RMSNormBack: "norm_back",
	kernel.LayerNormBack: "norm_back",
}

// A Plan is the sequence of launches that executes a command list.
type Plan struct {
	GroupSize uint32 // LargeGroup or SmallGroup
	// Function returns the backend's non-zero handle of a kernel.
	Function func(name string) (uint64, error)
	// Fast holds the names of the fast kernels that the device may run. They need LargeGroup, and buffers that start at
	// a multiple of 16 bytes.
	Fast map[string]bool
	// Eager uses a fast kernel even for commands that are too small to gain from it.
	Eager bool
	// FlatMemory says that locations are addresses, so that a kernel can reach one buffer from a pointer to another.
	FlatMemory bool
	// MaxSteps limits the estimated length of a launch. Zero means maxSteps. Tests lower it to split small commands.
	MaxSteps uint64

	Launches []Launch
	Err      error // first error from Function

	scratch uint64 // largest scratch size of any launch, in bytes
	c       kernel.Command
	op      kernel.Op // of c as it was submitted, which determines its operands
	fast    string    // fast kernel for c, if any
	next    Launch

	// These are the two commands before c, and the fast kernel of the later one.
	last, beforeLast kernel.Command
	lastFast         string

	depths []depth  // of each launch before split
	whole  []Launch // the launches before split
	saved  uint64   // bytes of scratch memory that sliced launches need behind the rest

	batches []batch
	table   []member
	hazards hazards // of the last batch
	checker kernel.Checker
}

// Reset empties the plan and keeps its memory.
func (p *Plan) Reset() {
	p.Launches, p.batches, p.table = p.Launches[:0], p.batches[:0], p.table[:0]
	p.depths, p.saved, p.scratch, p.Err, p.c = p.depths[:0], 0, 0, nil, kernel.Command{}
}

// ScratchSize returns the size in bytes that the scratch memory should have, given its current size. The size changes
// only if it is too small for this plan, or if an earlier plan made it grow beyond the budget.
func (p *Plan) ScratchSize(current uint64) uint64 {
	need := ceilDiv(p.scratch, 16)*16 + p.saved + p.tableSize()
	if need > current || need <= keptScratch && current > keptScratch {
		return 1 << bits.Len64(max(need, 256)-1)
	}
	return current
}

// Add appends the kernel launches that execute command c. The array holds the locations of the command's four operands.
// The launches are complete only after Finish.
func (p *Plan) Add(c *kernel.Command, at [4]uint64) {
	p.beforeLast, p.lastFast = p.last, p.fast
	p.last, p.c, p.op = p.c, *c, c.Op
	c = &p.c
	p.fast = p.choose(c)
	c.Op = c.BaseOp()
	p.next = Launch{Addrs: [5]uint64{at[0], at[1], at[2], at[3]}, Args: Args{
		Op: uint32(c.Op), Flags: uint32(c.Flags), Dst: uint32(c.Dst.Type), A: uint32(c.A.Type), B: uint32(c.B.Type),
		C: uint32(c.C.Type), M: c.M, N: c.N, K: c.K, L: c.L, Params: c.Params}}
	p.next.Buffers = [4]kernel.Buffer{c.Dst.Buffer, c.A.Buffer, c.B.Buffer, c.C.Buffer}
	name := entryPoints[c.Op]
	if name == "" {
		name = kernel.Find(c.Op).Name
	}
	if c.Op.IsArray() {
		p.array(name)
		return
	}
	m, n, k, l := uint64(c.M), uint64(c.N), uint64(c.K), uint64(c.L)
	switch c.Op {
	case kernel.Gemm:
		p.gemm()
	case kernel.GemmQ8, kernel.GemmQ4:
		p.run(name, m*ceilDiv(n, uint64(p.GroupSize/8)))
	case kernel.GemmAffine, kernel.GemmI8:
		p.gemmIntegers(name)
	case kernel.GemmRotated, kernel.GemmHalf:
		p.gemmScaled(name)
	case kernel.GemmGGUF, kernel.GemmGrouped:
		p.gemmWeights()
	case kernel.GemmGGUFBack:
		p.gemmWeightsBack()
	case kernel.GemmExperts:
		p.gemmExperts()
	case kernel.GetRows:
		p.threads(name, m*n, uint32(c.A.Type.Format().Bytes))
	case kernel.Quantize:
		p.threads(name, m*n/kernel.Block)
	case kernel.Binary, kernel.Transpose, kernel.Rotary:
		p.threads(name, m*n*k*l)
	case kernel.Expression:
		if p.fast != "" {
			p.threads(p.fast, m*n*k*l/4)
		} else {
			p.batchedThreads(name, m*n*k*l)
		}
	case kernel.BatchNorm:
		p.threads(name, m*n*k)
	case kernel.RoPE:
		p.batchedThreads(name, m*n*(k-cmp.Or(l, k)/2))
	case kernel.KVAppend, kernel.CausalConv, kernel.AdamW, kernel.SGD:
		p.batchedThreads(name, m*n)
	case kernel.DeltaRule:
		p.batchedThreads(name, n*k)
	case kernel.WinogradInput, kernel.WinogradOutput:
		p.threads(name, n*l)
	case kernel.Random:
		p.threads(name, ceilDiv(m*n, 4))
	case kernel.GetRowsBack:
		remainders := max(1, min(64, 1<<14/c.N))
		p.threads(name, n*uint64(remainders), remainders)
	case kernel.Conv2D, kernel.Pool2D, kernel.Conv2DBackData, kernel.Conv2DBackFilter, kernel.Im2col, kernel.Col2im:
		p.images(name)
	case kernel.RMSNorm, kernel.LayerNorm, kernel.Softmax, kernel.LogSoftmax, kernel.SoftmaxBack, kernel.CrossEntropy,
		kernel.CrossEntropyBack, kernel.ArgMax:
		p.run(name, m)
	case kernel.Reduce:
		p.reduce()
	case kernel.RMSNormBack, kernel.RMSNormBackData, kernel.LayerNormBack:
		p.normBack()
	case kernel.Attention, kernel.AttentionPaged:
		p.attention()
	case kernel.KVPack:
		p.batchedThreads(name, 2*m*l*k)
	case kernel.AttentionPacked:
		p.attentionPacked()
	case kernel.AttentionBack:
		p.attentionBack()
	case kernel.SDPA, kernel.SDPABack:
		p.sdpa()
	case kernel.TopK:
		p.topK()
	case kernel.Sample:
		p.sample()
	default: // one thread per element
		p.threads(name, m*n)
	}
}

// run appends a launch of the named kernel with the given number of work-groups and extra arguments q.
func (p *Plan) run(name string, groups uint64, q ...uint32) {
	p.next.Function, p.next.Groups = p.function(name), groups
	p.next.Args.Q = [6]uint32{}
	copy(p.next.Args.Q[:], q)
	p.push(p.depthOf(name))
}

func (p *Plan) function(name string) (f uint64) {
	if p.Err == nil {
		f, p.Err = p.Function(name)
	}
	return f
}

// threads is like run, but launches enough work-groups for n threads.
func (p *Plan) threads(name string, n uint64, q ...uint32) {
	p.run(name, ceilDiv(n, uint64(p.GroupSize)), q...)
}

// batchedThreads is like threads for a kernel that runs as a batch and needs no scratch memory.
func (p *Plan) batchedThreads(name string, n uint64) {
	p.batched(0, [6]uint32{}, stage{kernel: name, groups: ceilDiv(n, uint64(p.GroupSize))})
}

// tiles returns the number of square tiles that cover a matrix, where each thread of a work-group has 4 × 4 elements.
func (p *Plan) tiles(rows, columns uint64) uint64 {
	return ceilDiv(rows, p.tileSide()) * ceilDiv(columns, p.tileSide())
}

func (p *Plan) tileSide() uint64 { return 4 << (bits.TrailingZeros32(p.GroupSize) / 2) }

// needScratch records that the current command needs the given number of bytes of scratch memory.
func (p *Plan) needScratch(bytes uint64) { p.scratch = max(p.scratch, bytes) }

// ceilDiv returns n/size, rounded up.
func ceilDiv(n, size uint64) uint64 { return (n + size - 1) / size }

// groupColumns returns the number of columns that one work-group handles. It is the smaller of the two arguments,
// rounded up to a power of two.
func groupColumns(n, most uint32) uint32 { return 1 << bits.Len32(min(n, most)-1) }

// batchSize returns how many of n items fit in the scratch budget if each item takes the given number of bytes. The
// result is at least 1.
func batchSize(n, bytes uint64) uint64 { return max(1, min(n, scratchBudget/bytes)) }

func (p *Plan) reduce() {
	const lanes = 16
	m, n, k := uint64(p.c.M), uint64(p.c.N), uint64(p.c.K)
	switch f := p.c.Params[kernel.ReduceFunction]; {
	case f == kernel.ReduceProduct: // The order is specified, so each thread has a column to itself.
		p.run("reduce", m*ceilDiv(k, uint64(p.GroupSize)), p.GroupSize, 1, p.GroupSize, p.c.N)
	case f == kernel.ReduceMax || f == kernel.ReduceMin:
		// Neither launch can be sliced, so there are at most 2^16 pieces of at most that many elements.
		columns, each := groupColumns(p.c.K, 32), min(n, max(1<<12, ceilDiv(n, 1<<16)))
		groups := m * ceilDiv(k, uint64(columns))
		pieces := ceilDiv(n, each)
		p.run("reduce", groups*pieces, columns, uint32(pieces), p.GroupSize, uint32(each))
		if pieces > 1 {
			p.needScratch(4 * m * pieces * k)
			p.run("reduce_pieces", groups, columns, uint32(pieces))
		}
	case k == 1:
		p.batched(0, [6]uint32{}, stage{kernel: "reduce_row", groups: m})
	default:
		columns := groupColumns(p.c.K, p.GroupSize/lanes)
		p.run("reduce", m*ceilDiv(k, uint64(columns)), columns, 1, lanes*columns, p.c.N)
	}
}
