package simt

import "idlemesh/gpu/kernel"

// slabBytes is the size of a slab of integers and its scale. See panel in kernels/scaled.cl.
const slabBytes = 64 + 4

// listBytes is a line's share of the list of a panel's coarse lines.
const listBytes = 4

// balanceLanes must match BALANCE_LANES in kernels/scaled_guard.cl.
const balanceLanes = 16

// gemmScaled quantizes lines of both operands into scratch memory, and multiplies them. A gets at most half of the
// budget and B the rest. If either does not fit, the product is divided along M or N, which keeps its bits.
func (p *Plan) gemmScaled(name string) {
	c := &p.c
	m, n := uint64(c.M), uint64(c.N)
	lineBytes := ceilDiv(uint64(c.K), kernel.RotatedBlock)*uint64(c.Op.IntegerBytes())*slabBytes + listBytes
	height := linesWithin(scratchBudget/2, m, lineBytes)
	panelB := ceilDiv(height*lineBytes, 16)
	adapterBytes := p.adapterBytes()
	terms := ceilDiv(uint64(c.K), kernel.RotatedBlock) * kernel.RotatedBlock
	factorBytes := 2 * 4 * terms
	width := linesWithin(scratchBudget-16*panelB-adapterBytes-factorBytes, n, lineBytes)
	behindPanels := panelB + ceilDiv(width*lineBytes, 16)
	p.needScratch(16*behindPanels + adapterBytes + factorBytes)
	var adapter uint32
	previous := &p.last
	if adapterBytes > 0 {
		adapter, previous = p.packAdapter(behindPanels), &p.beforeLast
	}

	side := p.tileSide()
	if p.fast != "" {
		name, side = p.fast, wideTile
	}
	var factors uint32
	isGuarded, blockBytes := c.Flags&kernel.Unguarded == 0, uint32(c.B.Type.Format().Bytes)
	if isGuarded {
		factors = uint32(behindPanels + adapterBytes/16)
		p.threads("balance_terms", terms*balanceLanes, 0, 0, 0, 0, factors, blockBytes)
	}
	// With a guard, the integers of A depend on B.
	hasPanelA := !isGuarded && height == m && (sameQuantizedRows(c, previous) || p.packInLastLaunch())
	for row := uint64(0); row < m; row += height {
		rows := min(height, m-row)
		if !hasPanelA {
			p.pack(kernel.F32, c.Flags&kernel.TransA == 0, row, rows, 0, factors)
		}
		for column := uint64(0); column < n; column += width {
			columns := min(width, n-column)
			if row == 0 || columns < n {
				p.pack(c.B.Type, c.Flags&kernel.TransB != 0, column, columns, panelB, factors)
			}
			run := func(name string, groups uint64, last uint32) {
				p.run(name, groups, uint32(row), uint32(rows), uint32(column), uint32(columns), uint32(panelB), last)
			}
			if isGuarded {
				run("drop_coarse", ceilDiv(rows+columns, uint64(p.GroupSize)), 0)
				run("list_coarse", 2, 0)
			}
			run(name, ceilDiv(rows, side)*ceilDiv(columns, side), adapter)
			if isGuarded {
				run("gemm_coarse", 2*p.tiles(rows, columns), blockBytes)
			}
		}
	}
}

// linesWithin returns how many of n lines fit in a budget. A part of them has whole tiles, and so whole pieces of a
// quantized row. Half of scratchBudget has room for a tile of the longest lines.
func linesWithin(budget, n, lineBytes uint64) uint64 {
	if n*lineBytes <= budget {
		return n
	}
	const evenLines = 8 * wideTile // With the usual sizes, a multiple of this gives all SMs the same number of tiles.
	lines := budget / lineBytes
	if lines >= evenLines {
		return lines / evenLines * evenLines
	}
	return lines / wideTile * wideTile
}

// fusedBlocks must match FUSED_BLOCKS in kernels/scaled_fused.cl.
const fusedBlocks = 64

// packInLastLaunch makes the kernel that has just computed all of A quantize it too, and reports whether it could.
func (p *Plan) packInLastLaunch() bool {
	c, last := &p.c, &p.last
	isDense := c.Flags&kernel.TransA == 0 && c.Params[kernel.GemmLeadA] <= c.K
	if !isDense || len(p.Launches) == 0 || last.Dst != c.A || c.K%kernel.RotatedBlock != 0 {
		return false
	}
	elements := uint64(c.M) * uint64(c.K)
	if written := p.checker.Spans(last)[0]; written.End-written.Start != 4*elements {
		return false
	}
	var l *Launch
	name := kernel.Find(last.Op).Name + "_pack"
	own := p.depths[len(p.depths)-1]
	switch {
	case (last.Op == kernel.RMSNorm || last.Op == kernel.LayerNorm) && last.N == c.K:
		l = p.fuse(name, unsliced(own.fixed+own.sliced+p.rowSteps(uint64(c.K))))
	case last.Op == kernel.SwiGLU || last.Op == kernel.Expression && p.openBatch() != nil && p.openBatch().members == 1:
		const ofGroup = fusedBlocks * kernel.RotatedBlock
		l = p.fuse(name, unsliced(own.fixed*ofGroup/uint64(p.GroupSize)+kernel.RotatedBlock/2))
		l.Groups = ceilDiv(elements, ofGroup)
	default:
		return false
	}
	l.Args.Q = [6]uint32{c.M, c.K / kernel.RotatedBlock, uint32(c.Op)}
	return true
}

// sameQuantizedRows reports whether the command before c has quantized the same op(A).
func sameQuantizedRows(c, last *kernel.Command) bool {
	return last.Op == c.Op && last.A == c.A && last.M == c.M && last.K == c.K &&
		(last.Flags^c.Flags)&(kernel.TransA|kernel.Unguarded) == 0 &&
		last.Params[kernel.GemmLeadA] == c.Params[kernel.GemmLeadA]
}

// pack quantizes some lines into the panel that starts 16·at bytes into scratch memory. See block_of in scaled.cl.
func (p *Plan) pack(t kernel.DType, byRows bool, first, lines, at uint64, factors uint32) {
	name, size := "pack_floats", uint64(p.GroupSize)
	if t.Format().Group > 0 {
		name = "pack_weights"
	}
	together := size
	if byRows {
		together = 4
	}
	threads := ceilDiv(lines, together) * together * ceilDiv(uint64(p.c.K), kernel.RotatedBlock)
	p.threads(name, threads, uint32(first), uint32(lines), uint32(at), uint32(t.Format().Bytes), factors)
}
