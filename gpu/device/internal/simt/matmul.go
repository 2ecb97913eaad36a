package simt

import "idlemesh/gpu/kernel"

// chainLength is the number of terms after which kernel.Specs starts a new chain.
const chainLength = 384

// wideTile is the side of the tiles that most fast GEMMs compute.
const wideTile = 128

// These constants must match THIN and THIN_CHAINS in kernels/fast_adapters.cl.
const thinTile, thinChains = 16, 16

// These constants must match SHALLOW_ROWS and SHALLOW_TERMS in the same file.
const shallowRows, shallowTerms = 64, 16

func wideTiles(c *kernel.Command) uint64 {
	return max(1, uint64(c.L)) * ceilDiv(uint64(c.M), wideTile) * ceilDiv(uint64(c.N), wideTile)
}

func (p *Plan) gemm() {
	c := &p.c
	m, n, l := uint64(c.M), uint64(c.N), max(1, uint64(c.L))
	switch {
	case p.fast == gemmShallow:
		p.run(p.fast, l*ceilDiv(m, shallowRows)*ceilDiv(n, LargeGroup))
	case p.fast == gemmThin:
		p.run(p.fast, l*ceilDiv(m, thinTile)*ceilDiv(n, thinTile))
	case p.fast != "":
		p.run(p.fast, wideTiles(c), chainLength)
	case m > 8 && (m*n*l > 4096 || c.K < 4096):
		p.run("gemm", l*p.tiles(m, n), chainLength)
	default:
		// Without TransB, adjacent columns are adjacent in memory, so a warp should have one chain of each of 32.
		least := groupColumns(c.N, 32)
		if c.Flags&kernel.TransB != 0 {
			least = 1
		}
		columns := p.GroupSize / groupColumns((c.K-1)/chainLength+1, p.GroupSize/least)
		p.run("gemm_few", l*m*ceilDiv(n, uint64(columns)), columns)
	}
}

// gemmIntegers plans a GemmI8 or a GemmAffine, whose plain kernel has the given name.
func (p *Plan) gemmIntegers(plain string) {
	m, n := uint64(p.c.M), uint64(p.c.N)
	switch {
	case p.fast != "":
		p.run(p.fast, wideTiles(&p.c))
	case p.c.Op == kernel.GemmAffine:
		p.run(plain, p.tiles(m, n))
	default:
		p.run(plain, m*ceilDiv(n, 8))
	}
}

// multipliesWeights reports whether a kernel is a matmul with GGUF weights.
func multipliesWeights(op kernel.Op) bool { return op == kernel.GemmGGUF || op == kernel.GemmGrouped }

// inLanes reports whether a matmul with GGUF weights uses partial sums.
func inLanes(c *kernel.Command) bool { return c.Op == kernel.GemmGGUF && c.InLanes() }

func (p *Plan) gemmWeights() {
	c := &p.c
	m, quantized := uint64(c.M), c.B.Type.Format().Group > 0
	if !quantized && !inLanes(c) {
		p.gemmAsSingleSum()
		return
	}
	row := uint64(c.K / kernel.Block * (kernel.Block + 16)) // See activations in weights.cl.
	batch := batchSize(m, row)
	for from := uint64(0); from < m; from += batch {
		rows := min(batch, m-from)
		if quantized {
			p.needScratch(rows * row)
			p.quantizeRows(from, rows, rows*row)
		}
		name, height, width := p.weightsKernel()
		groups := ceilDiv(rows, height) * ceilDiv(uint64(c.N), width)
		q := [6]uint32{uint32(from), uint32(rows), uint32(c.B.Type.Format().Bytes)}
		if quantized && p.fast != "" { // No launch lies between the members of a batch, so they have the same input.
			p.batched(0, q, stage{kernel: name, groups: groups})
		} else {
			p.run(name, groups, q[:]...)
		}
	}
}

// gemmAsSingleSum runs a GemmGGUF with 16-bit weights on the GEMM kernels, as one chain of unlimited length.
func (p *Plan) gemmAsSingleSum() {
	args := &p.next.Args
	args.Flags = args.Flags&^kernel.Chain | kernel.TransB
	args.Params = [10]uint32{kernel.GemmBeta: p.c.Params[kernel.QuantizedGemmBeta]}
	if p.fast != "" {
		p.run(p.fast, wideTiles(&p.c))
		return
	}
	p.run("gemm", p.tiles(uint64(p.c.M), uint64(p.c.N)))
}

// untiledRows is the number of rows up to which the tiles of gemm_gguf_tiled would be mostly empty.
const untiledRows = 32

// weightsKernel returns the kernel for GGUF weights, and the rows and columns that one of its work-groups computes.
func (p *Plan) weightsKernel() (name string, height, width uint64) {
	switch t := p.c.B.Type; {
	case p.fast == "" && inLanes(&p.c):
		return "gemm_gguf_lanes", 4, uint64(p.GroupSize / 32)
	case p.fast == "" && p.c.Op == kernel.GemmGGUF && p.c.M > untiledRows:
		return "gemm_gguf_tiled", p.tileSide(), p.tileSide()
	case p.fast == "":
		return "gemm_gguf_chain", 4, uint64(p.GroupSize / 32)
	case p.fast == gemvLanes[t]:
		return p.fast, 1, 64
	case p.fast == gemv[t]:
		return p.fast, 1, 32
	case p.fast == mmaBatch[t]:
		return p.fast, 16, 32
	}
	return p.fast, 64, 128
}

// quantizeRows puts rows of A into the given bytes of scratch memory as Q8. This needs no launch of its own if the
// kernel that has just computed those rows can do it, or if the previous command was a matmul that quantized them too.
func (p *Plan) quantizeRows(from, rows, size uint64) {
	c, last := &p.c, &p.last
	whole := rows == uint64(c.M)
	computed := whole && last.M == c.M && last.Dst == c.A && last.N == c.K
	switch {
	case whole && multipliesWeights(last.Op) && last.M == c.M && last.A == c.A && last.K == c.K &&
		last.B.Type.Format().Group > 0:
	case computed && last.Op == kernel.RMSNorm:
		p.fuse("rmsnorm_quantize", depth{fixed: 16 + 4*p.rowSteps(uint64(c.K))})
	case computed && last.Op == kernel.SwiGLU:
		l := p.fuse("swiglu_quantize", depth{fixed: 16})
		l.Groups = ceilDiv(l.Groups, 4)
	case whole && p.quantizeAttention(size):
	default:
		p.threads("gemm_gguf_quantize", rows*uint64(c.K/4), uint32(from), uint32(rows))
	}
}

// fuse replaces the kernel of the last launch, and returns that launch.
func (p *Plan) fuse(name string, d depth) *Launch {
	i := len(p.Launches) - 1
	p.Launches[i].Function, p.depths[i] = p.function(name), d
	return &p.Launches[i]
}
