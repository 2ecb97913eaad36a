package kernel

import (
	"math/bits"
	"strconv"
)

// GemmRotated and GemmHalf are the block-scaled matmuls. Both round each block of their operands to integers with one
// scale, so the sum of a block is exact in any order, even on tensor cores.

// RotatedBlock is the number of consecutive terms that a block-scaled matmul quantizes with one scale.
const RotatedBlock = 64

// MaxRotatedDepth is the largest K of GemmRotated, and twice that of GemmHalf. A longer sum takes several commands with
// the flag AddTo.
const MaxRotatedDepth = 1 << 17

// FastRotatedDepth is the K beyond which GemmRotated should be divided. With a longer sum, a GPU's scratch memory holds
// too few rows and columns to keep it busy.
const FastRotatedDepth = 1 << 14

// HalfLength is the Euclidean length to which GemmHalf scales a block. Rounding adds less than 5, so by the
// Cauchy-Schwarz inequality every partial sum of a block stays below 2^24.
const HalfLength = 4080

// These constants define the guard of the block-scaled matmuls; see the row of GemmRotated in Specs.
const (
	// BalanceColumns is the number of columns of B from which the size of each of its rows is estimated.
	BalanceColumns = 64
	// An element is resolved if its square exceeds the share ResolvedShare of its block's sum of squares.
	ResolvedShare = 0x1p-11
	// So many of 64 elements must be resolved in a block of A and of B. The sum exceeds 64, so any two such blocks share
	// a term that both resolve. B has the stricter limit because weights are more even than activations.
	ResolvedInA, ResolvedInB = 23, 42
)

// IsScaled reports whether op is a block-scaled matmul.
func (op Op) IsScaled() bool { return op == GemmRotated || op == GemmHalf }

// IntegerBytes returns the size of the integers of a block-scaled matmul.
func (op Op) IntegerBytes() int {
	if op == GemmHalf {
		return 2
	}
	return 1
}

// FastDepth is like FastRotatedDepth for any block-scaled matmul.
func (op Op) FastDepth() int { return FastRotatedDepth / op.IntegerBytes() }

// gemmScaled is the shape function of the block-scaled matmuls. Its memory traffic includes the quantized copies of
// both operands.
func gemmScaled(c *Command, f *footprint) string {
	m, n, k := u(c.M), u(c.N), u(c.K)
	integerBytes := uint64(c.Op.IntegerBytes())
	if most := MaxRotatedDepth / integerBytes; k > most {
		return "K is above 2^" + strconv.Itoa(bits.Len64(most)-1)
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
	quantizedCopies := prod(2, integerBytes, m+n, k) // A device writes them, and then reads them.
	f.moved = sum(prod(4, words), quantizedCopies)
	return ""
}
