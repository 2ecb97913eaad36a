package tensor

import "idlemesh/gpu/kernel"

const (
	// TileRows is the height of the GPU's matmul tiles. A part of a matmul has whole tiles if it can.
	TileRows = 64
	// FullRows is enough rows for a matmul to fill a large GPU.
	FullRows = 1024
)

// divide returns commands that compute what c does, for a command that exceeds maxFLOP. They may still exceed it. It
// returns fewer than two if c cannot be divided.
func divide(c kernel.Command, maxFLOP uint64) []kernel.Command {
	switch {
	case c.Op == kernel.Gemm && c.L > 1:
		return halveBatch(c)
	case c.Op == kernel.GemmRotated:
		return halveRotated(c)
	case c.Op == kernel.Gemm || c.Op == kernel.GemmGGUF || c.Op == kernel.GemmGGUFBack:
		return matmulParts(c, maxFLOP)
	}
	return halveRows(c)
}

// matmulParts divides the rows of a matmul, which changes no bit. Parts with few rows would leave most of a GPU idle,
// so it also divides the sum if that runs over the rows of B, as it does only in a backward pass.
func matmulParts(c kernel.Command, maxFLOP uint64) (parts []kernel.Command) {
	if c.Op == kernel.GemmGGUF && c.InLanes() { // The default order of summation depends on the number of rows.
		c.Flags |= kernel.Lanes
	} else if c.Op == kernel.GemmGGUF {
		c.Flags |= kernel.Chain
	}
	m, k := uint64(c.M), uint64(c.K)
	most := maxFLOP / (2 * uint64(c.N)) // the limit of rows times terms
	terms := k
	if c.Op == kernel.GemmGGUFBack || c.Op == kernel.Gemm && c.Flags&kernel.TransB == 0 {
		chains := max(1, most/min(m, FullRows)/kernel.ChainLength)
		terms = min(k, chains*kernel.ChainLength)
	}
	rows := max(1, most/terms)
	if rows > TileRows && rows < m {
		rows -= rows % TileRows
	}
	for first := uint64(0); first < m; first += rows {
		for term := uint64(0); term < k; term += terms {
			parts = append(parts, matmulPart(c, first, min(rows, m-first), term, min(terms, k-term)))
		}
	}
	return parts
}

// matmulPart returns the command for some rows of c and some terms of their sums. The parts of a row must run in order.
func matmulPart(c kernel.Command, firstRow, rows, firstTerm, terms uint64) kernel.Command {
	part := c
	part.M, part.K = uint32(rows), uint32(terms)
	part.Dst.Offset += 4 * firstRow * uint64(max(c.N, c.Params[kernel.GemmLeadDst]))
	switch {
	case c.Op == kernel.GemmGGUF:
		part.A.Offset += 4 * firstRow * uint64(c.K)
	case c.Op == kernel.Gemm && c.Flags&kernel.TransA != 0:
		part.Params[kernel.GemmLeadA] = max(c.M, c.Params[kernel.GemmLeadA])
		part.A.Offset += 4 * (firstTerm*uint64(part.Params[kernel.GemmLeadA]) + firstRow)
	default:
		part.Params[kernel.GemmLeadA] = max(c.K, c.Params[kernel.GemmLeadA])
		part.A.Offset += 4 * (firstRow*uint64(part.Params[kernel.GemmLeadA]) + firstTerm)
	}
	if firstTerm > 0 {
		b := Tensor{Operand: c.B, Cols: int(max(c.N, c.Params[kernel.GemmLeadB]))}
		part.B = b.Row(int(firstTerm)).Operand
		addToDst(&part)
	}
	return part
}

// addToDst makes a Gemm, a GemmRotated or a GemmGGUFBack add to its Dst.
func addToDst(c *kernel.Command) {
	switch c.Op {
	case kernel.Gemm:
		c.Params[kernel.GemmBeta] = bits(1)
	case kernel.GemmRotated:
		c.Flags |= kernel.AddTo
	default:
		c.Flags |= kernel.Accumulate
	}
}

// halveRotated halves the longest side of a GemmRotated. Each part quantizes its share of both operands, and that costs
// least for a cube.
func halveRotated(c kernel.Command) []kernel.Command {
	const unit = 512 // So many elements of any type are whole blocks and whole words.
	longest := max(c.M, c.N, c.K)
	if c.K > kernel.FastRotatedDepth {
		longest = c.K
	}
	if longest <= unit {
		return nil
	}
	half := (longest/2 + unit - 1) / unit * unit

	// The parts need explicit leading dimensions. Each operand then has a step along either of its axes.
	lead := func(param int, rows, columns uint32, isTransposed bool) (rowStep, columnStep uint64) {
		if isTransposed {
			c.Params[param] = max(c.Params[param], rows)
			return 1, uint64(c.Params[param])
		}
		c.Params[param] = max(c.Params[param], columns)
		return uint64(c.Params[param]), 1
	}
	aRow, aTerm := lead(kernel.GemmLeadA, c.M, c.K, c.Flags&kernel.TransA != 0)
	bTerm, bColumn := lead(kernel.GemmLeadB, c.K, c.N, c.Flags&kernel.TransB != 0)
	dstRow, dstColumn := lead(kernel.GemmLeadDst, c.M, c.N, false)
	skipHalf := func(o *kernel.Operand, step uint64) {
		if o.Buffer != 0 {
			o.Offset += step * uint64(Tensor{Operand: *o, Cols: int(half)}.rowBytes())
		}
	}

	first, second := c, c
	switch longest {
	case c.K:
		first.K, second.K = half, c.K-half
		first.C = kernel.Operand{}
		addToDst(&second)
		skipHalf(&second.A, aTerm)
		skipHalf(&second.B, bTerm)
	case c.N:
		first.N, second.N = half, c.N-half
		skipHalf(&second.B, bColumn)
		skipHalf(&second.C, 1)
		skipHalf(&second.Dst, dstColumn)
	default:
		first.M, second.M = half, c.M-half
		skipHalf(&second.A, aRow)
		skipHalf(&second.Dst, dstRow)
	}
	return []kernel.Command{first, second}
}

// halveBatch divides the matrices of a batched Gemm between two commands.
func halveBatch(c kernel.Command) []kernel.Command {
	halves, count := []kernel.Command{c, c}, uint64(c.L/2)
	halves[0].L, halves[1].L = c.L/2, c.L-c.L/2
	halves[1].Dst.Offset += 4 * count * c.BatchStride()
	halves[1].A.Offset += 4 * count * uint64(c.Params[kernel.GemmBatchA])
	halves[1].B.Offset += 4 * count * uint64(c.Params[kernel.GemmBatchB])
	for i := range halves {
		if halves[i].L == 1 { // The kernel refuses strides without a batch.
			clear(halves[i].Params[kernel.GemmBatchA : kernel.GemmBatchDst+1])
		}
	}
	return halves
}

// halveRows divides the rows of a command between two, if its kernel computes them independently.
func halveRows(c kernel.Command) []kernel.Command {
	if c.M < 2 {
		return nil
	}
	first, second := c, c
	first.M, second.M = c.M/2, c.M-c.M/2
	rows := uint64(first.M)
	dstRow, aRow := 4*uint64(c.N), 4*uint64(c.K) // in bytes
	switch c.Op {
	case kernel.GemmQ8:
		aRow = 4 * uint64(c.K/kernel.Block) * uint64(kernel.Q8.BlockWords())
	case kernel.GemmGrouped, kernel.GemmExperts:
		second.C.Offset += 4 * rows
	case kernel.Attention, kernel.AttentionPaged, kernel.AttentionPacked, kernel.AttentionSinks:
		dstRow *= uint64(c.K)
		aRow = dstRow
		if c.Flags&kernel.Causal != 0 {
			middle := c.Params[kernel.AttentionPosition] + first.M
			first.Params[kernel.AttentionRows] = middle
			second.Params[kernel.AttentionPosition] = middle
		}
		if c.Op == kernel.AttentionSinks {
			second.Params[kernel.AttentionSinkIndex] -= first.M * c.N * c.K
		}
	default:
		return nil
	}
	second.Dst.Offset += rows * dstRow
	second.A.Offset += rows * aRow
	return []kernel.Command{first, second}
}
