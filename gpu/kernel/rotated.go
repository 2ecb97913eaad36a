package kernel

// RotatedBlock is the number of consecutive terms that GemmRotated rotates together, and quantizes with one scale.
const RotatedBlock = 64

// MaxRotatedDepth is the largest K of GemmRotated. A longer sum takes several commands with the flag AddTo.
const MaxRotatedDepth = 1 << 17

// FastRotatedDepth is the K beyond which GemmRotated should be divided. With a longer sum, a GPU's scratch memory holds
// too few rows and columns to keep it busy.
const FastRotatedDepth = 1 << 14

// gemmRotated is the shape function of GemmRotated. Its memory traffic includes the int8 copies of both operands.
func gemmRotated(c *Command, f *footprint) string {
	m, n, k := u(c.M), u(c.N), u(c.K)
	if k > MaxRotatedDepth {
		return "K is above 2^17"
	}
	isTransposed := c.Flags&TransB != 0
	a, okA := matrix(m, k, c.Flags&TransA != 0, u(c.Params[GemmLeadA]), 1, 0)
	b, okB := matrix(k, n, isTransposed, u(c.Params[GemmLeadB]), 1, 0)
	dst, okDst := matrix(m, n, false, u(c.Params[GemmLeadDst]), 1, 0)
	if !okA || !okB || !okDst {
		return "a leading dimension (Params[0..2]) is shorter than its row"
	}
	rows, columns := k, n
	if isTransposed {
		rows, columns = n, k
	}
	spanned, okSpan := floatsOrWeights(c.B.Type, 1, b)
	used, okRows := floatsOrWeights(c.B.Type, rows, columns)
	_, okLead := floatsOrWeights(c.B.Type, 1, u(c.Params[GemmLeadB]))
	if !okSpan || !okRows || !okLead {
		return "B is neither F32 nor of a type of GGUF, or its rows and their distance are not whole blocks"
	}
	f.ops = [4]extent{writes(dst), reads(a), spanned, reads(n).when(c.C != Operand{})}
	f.flop = prod(2, m, n, k)

	words := sum(prod(m, n), prod(m, k), used.words, f.ops[3].words)
	if c.Flags&AddTo != 0 {
		words = sum(words, prod(m, n))
	}
	quantizedCopies := prod(2, m+n, k) // A device writes them, and then reads them.
	f.moved = sum(prod(4, words), quantizedCopies)
	return ""
}
