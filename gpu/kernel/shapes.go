package kernel

import "math/bits"

// ExpFLOP is the number of FLOP charged for one exp, sigmoid, sin or cos.
const ExpFLOP = 20

// maxRowLength limits the row length for kernels that need scratch memory in proportion to it.
const maxRowLength = 1 << 20

// Each shape function computes the operand sizes and the cost of one kernel. It returns the reason why the command is
// invalid, or "". Spec.checkFields has already verified that required sizes are nonzero. A shape function need not
// reject oversized operands, because Check compares them with the buffers afterwards.

func gemm(c *Command, f *footprint) string {
	m, n, k, l := u(c.M), u(c.N), u(c.K), max(u(c.L), 1)
	if l == 1 && c.Params[GemmBatchA]|c.Params[GemmBatchB]|c.Params[GemmBatchDst] != 0 {
		return "batch strides without a batch: set L"
	}
	a, oka := matrix(m, k, c.Flags&TransA != 0, u(c.Params[GemmLeadA]), l, u(c.Params[GemmBatchA]))
	b, okb := matrix(k, n, c.Flags&TransB != 0, u(c.Params[GemmLeadB]), l, u(c.Params[GemmBatchB]))
	d, okd := matrix(m, n, false, u(c.Params[GemmLeadDst]), l, c.BatchStride())
	if !oka || !okb || !okd {
		return "a leading dimension (Params[0..2]) is shorter than its row"
	}
	if l > 1 {
		if one, _ := matrix(m, n, false, u(c.Params[GemmLeadDst]), 1, 0); c.BatchStride() < one {
			return "the batch stride of Dst (Params[5]) lets its matrices overlap"
		}
	}
	ta, tb := floatType(c.A.Type), floatType(c.B.Type)
	a, b = elements(a, ta), elements(b, tb)
	f.ops = [4]extent{writes(d), reads(a).as(ta), reads(b).as(tb), reads(n).when(c.C != Operand{})}
	out := mul(m*n, l)
	f.flop = mul(out, 2*k)
	if act := c.Flags & activation; act == FlagGELU || act == FlagSiLU {
		f.flop = sum(f.flop, prod(ExpFLOP, out))
	}
	if c.Params[GemmBeta] != 0 {
		f.moved = prod(4, sum(d, d, a, b, f.ops[3].words))
	}
	return ""
}

// floatType returns BF16 if t is BF16, and F32 otherwise. Any other t then fails the operand type check.
func floatType(t DType) DType {
	if t == BF16 {
		return BF16
	}
	return F32
}

// matrix returns the number of elements spanned by a batch of l strided matrices. The ok result is false if the
// leading dimension ld is shorter than a row.
func matrix(rows, cols uint64, trans bool, ld, l, stride uint64) (n uint64, ok bool) {
	if trans {
		rows, cols = cols, rows
	}
	if ld == 0 {
		ld = cols
	}
	return add(add(mul(rows-1, ld), cols), mul(l-1, stride)), ld >= cols
}

// BatchStride returns the distance in words between consecutive matrices of a Gemm's Dst. The distance is Params[5],
// or the size of M rows if Params[5] is zero. Backends call this method too.
func (c *Command) BatchStride() uint64 {
	if c.Params[GemmBatchDst] != 0 {
		return u(c.Params[GemmBatchDst])
	}
	if c.Params[GemmLeadDst] != 0 {
		return u(c.M) * u(c.Params[GemmLeadDst])
	}
	return u(c.M) * u(c.N)
}

// blocks returns how many 32-bit words an n × k matrix of type Q8 or Q4 occupies.
func blocks(t DType, n, k uint64) uint64 { return prod(n, k/Block, u(uint32(t.BlockWords()))) }

func gemmBlocks(c *Command, f *footprint) string {
	m, n, k := u(c.M), u(c.N), u(c.K)
	if k%Block != 0 {
		return "K is not a multiple of 32"
	}
	b := Q8
	if c.Op == GemmQ4 {
		b = Q4
	}
	f.linear(c, reads(blocks(Q8, m, k)).as(Q8), reads(blocks(b, n, k)).as(b))
	return ""
}

// weights returns the extent of n rows of k weights. It reports false unless t is a weight type and k is a multiple
// of its block size.
func weights(t DType, n, k uint64) (extent, bool) {
	f := &formats[t]
	if f.Elements == 0 || k%uint64(f.Elements) != 0 {
		return extent{}, false
	}
	return reads(elements(prod(n, k/uint64(f.Elements), uint64(f.Bytes)), I8)).as(t), true
}

func gemmWeights(c *Command, f *footprint) string {
	b, ok := weights(c.B.Type, u(c.N), u(c.K))
	if !ok || c.K > 1<<17 {
		return "B is not of a type of GGUF, or K is not whole blocks of it and at most 2^17"
	}
	if c.Flags&Lanes != 0 && c.Flags&Chain != 0 {
		return "the flags Lanes and Chain exclude each other"
	}
	f.linear(c, reads(prod(u(c.M), u(c.K))), b)
	return ""
}

// linear computes the operand sizes and the cost of a linear layer: the matmul A·Bᵀ, plus an optional bias and
// activation. If Params[0] (beta) is nonzero, the cost includes reading the old contents of Dst.
func (f *footprint) linear(c *Command, a, b extent) {
	n, k, out := u(c.N), u(c.K), u(c.M)*u(c.N)
	f.ops = [4]extent{writes(out), a, b, reads(n).when(c.C != Operand{})}
	f.flop = mul(out, 2*k)
	if act := c.Flags & activation; act == FlagGELU || act == FlagSiLU {
		f.flop = sum(f.flop, prod(ExpFLOP, out))
	}
	if c.Params[QuantizedGemmBeta] != 0 {
		f.moved = prod(4, sum(out, out, f.ops[1].words, f.ops[2].words, f.ops[3].words))
	}
}

func gemmInts(c *Command, f *footprint) string {
	m, n, k := u(c.M), u(c.N), u(c.K)
	if k%4 != 0 || k >= 1<<17 {
		return "K is not a multiple of 4 below 2^17"
	}
	f.ops = [4]extent{writes(prod(m, n)).as(I32), reads(prod(m, k/4)).as(I8), reads(prod(n, k/4)).as(I8)}
	f.flop = prod(2, m, n, k)
	return ""
}

func quantize(c *Command, f *footprint) string {
	if c.N%Block != 0 {
		return "N is not a multiple of 32"
	}
	t := Q8
	if c.Dst.Type == Q4 {
		t = Q4
	}
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(blocks(t, u(c.M), u(c.N))).as(t), reads(n)}
	f.flop = prod(4, n)
	return ""
}

func rmsnorm(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n), reads(u(c.N)).when(c.B != Operand{})}
	f.flop = prod(4, n)
	return ""
}

func softmax(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n)}
	f.flop = prod(ExpFLOP+3, n)
	return ""
}

func pairwise(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	b := n
	if c.Flags&ByRow != 0 {
		b = u(c.N)
	}
	f.ops = [4]extent{writes(n), reads(n), reads(b)}
	f.flop = n
	return ""
}

func swiglu(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n), reads(n)}
	f.flop = prod(ExpFLOP+2, n)
	return ""
}

func getRows(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	table := reads(prod(u(c.K), u(c.N)))
	if c.A.Type == Q8 {
		if c.N%Block != 0 {
			return "N is not a multiple of 32"
		}
		table = reads(blocks(Q8, u(c.K), u(c.N))).as(Q8)
	}
	if w, ok := weights(c.A.Type, u(c.K), u(c.N)); ok {
		table = w
	}
	f.ops = [4]extent{writes(n), table, reads(u(c.M)).as(I32)}
	f.moved = prod(4, sum(n, n, u(c.M)))
	return ""
}

func rope(c *Command, f *footprint) string {
	l := u(c.L)
	if l == 0 {
		l = u(c.K)
	}
	if l%2 != 0 || l > u(c.K) {
		return "L (or K where L is 0) must be even and at most K"
	}
	n := prod(u(c.M), u(c.N), u(c.K))
	f.ops = [4]extent{writes(n), reads(n), reads(l / 2)}
	f.flop = sum(prod(3, u(c.M), u(c.N), l), prod(ExpFLOP, u(c.M), l))
	return ""
}

func kvAppend(c *Command, f *footprint) string {
	if u(c.Params[KVRow])+u(c.M) > u(c.K) {
		return "rows Params[0] to Params[0]+M leave the cache of K rows"
	}
	rows, cache := prod(u(c.M), u(c.N)), prod(u(c.K), u(c.N))
	f.ops = [4]extent{writes(cache), reads(rows), reads(rows), writes(cache)}
	f.moved = prod(16, rows)
	return ""
}

func rotary(c *Command, f *footprint) string {
	if c.L%2 != 0 {
		return "L is odd"
	}
	n := prod(u(c.M), u(c.N), u(c.K), u(c.L))
	f.ops = [4]extent{writes(n), reads(n), reads(prod(2, u(c.N), u(c.L)))}
	f.flop = prod(3, n)
	return ""
}

func attention(c *Command, f *footprint) string {
	m, heads, dim, kv := u(c.M), u(c.N), u(c.K), u(c.L)
	pos, rows := u(c.Params[AttentionPosition]), u(c.Params[AttentionRows])
	if heads%kv != 0 {
		return "the number of heads N is not a multiple of the cache's heads L"
	}
	if rows > maxRowLength {
		return "the cache's rows Params[1] are above 2^20"
	}
	if rows == 0 {
		return "the cache's rows Params[1] must not be 0"
	}
	seen := prod(m, rows)
	if c.Flags&Causal == 0 && pos != 0 {
		return "the position Params[0] needs the flag Causal"
	}
	if c.Flags&Causal != 0 {
		if pos+m > rows {
			return "the last token stands behind the cache's rows: Params[0]+M is above Params[1]"
		}
		seen = sum(prod(m, pos), prod(m, m+1)/2)
	}
	if window := u(c.Params[AttentionWindow]); window != 0 {
		seen = min(seen, prod(m, window))
	}
	q, cache := prod(m, heads, dim), prod(rows, kv, dim)
	f.ops = [4]extent{writes(q), reads(q), reads(cache), reads(cache)}
	f.flop = prod(seen, heads, sum(prod(4, dim), ExpFLOP))
	if c.Params[AttentionSoftCap] != 0 {
		f.flop = sum(f.flop, prod(seen, heads, ExpFLOP))
	}
	return ""
}

func attentionPaged(c *Command, f *footprint) string {
	if why := attention(c, f); why != "" {
		return why
	}
	if c.Params[AttentionPages] == 0 {
		return "the number of pages Params[5] must not be 0"
	}
	table := (u(c.Params[AttentionRows]) + PageRows - 1) / PageRows
	f.moved = sum(f.cost().Bytes, 4*table)
	f.ops[2], f.ops[3] = reads(prod(u(c.Params[AttentionPages]), 2*PageRows, u(c.L), u(c.K))), reads(table).as(I32)
	return ""
}

func argmax(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(u(c.M)).as(I32), reads(n)}
	f.flop = n
	return ""
}

func topk(c *Command, f *footprint) string {
	if c.K > c.N {
		return "K is above N"
	}
	n, out := prod(u(c.M), u(c.N)), prod(u(c.M), u(c.K))
	f.ops = [4]extent{writes(out), reads(n), {}, writes(out).as(I32)}
	f.flop = prod(n, uint64(1+bits.Len32(c.K)))
	return ""
}

func sample(c *Command, f *footprint) string {
	if c.N > maxRowLength {
		return "N is above 2^20"
	}
	if c.K > c.N {
		return "K is above N"
	}
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(u(c.M)).as(I32), reads(n)}
	f.flop = prod(n, uint64(ExpFLOP+2+bits.Len32(c.N)))
	return ""
}

func fill(c *Command, f *footprint) string {
	f.ops = [4]extent{writes(prod(u(c.M), u(c.N))).as(wordType(c.Dst.Type))}
	return ""
}

func copyShape(c *Command, f *footprint) string {
	m, n := u(c.M), u(c.N)
	src, oks := matrix(m, n, false, u(c.Params[CopyLeadA]), 1, 0)
	dst, okd := matrix(m, n, false, u(c.Params[CopyLeadDst]), 1, 0)
	if !oks || !okd {
		return "a leading dimension (Params[0..1]) is shorter than its row"
	}
	t := wordType(c.Dst.Type)
	f.ops = [4]extent{writes(dst).as(t), reads(src).as(t)}
	f.moved = prod(8, m, n)
	return ""
}

// wordType returns I32 if t is I32, and F32 otherwise. Any other t then fails the operand type check.
func wordType(t DType) DType {
	if t == I32 {
		return I32
	}
	return F32
}

func u(n uint32) uint64 { return uint64(n) }
