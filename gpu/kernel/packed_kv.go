package kernel

import "math"

// ChunkRows is the number of KV cache rows over which AttentionPacked computes one partial softmax. It is also the
// largest head size of that kernel.
const ChunkRows = 384

// PackedBlock returns the size in bytes of one head's keys, or values, in a page that KVPack writes. It returns zero if
// such a page cannot have the type or the head size.
func PackedBlock(t DType, headDim int) int {
	switch {
	case headDim > ChunkRows:
	case t == F16 && headDim%PageRows == 0:
		return 2 * PageRows * headDim
	case t == Q80 && headDim%Block == 0:
		return PageRows * headDim / Block * formats[Q80].Bytes
	}
	return 0
}

// ToHalf rounds v to the nearest finite float16, with ties to even.
func ToHalf(v float32) uint16 {
	const largest, smallestNormal, infinity = 0x477fe000, 0x38800000, 0x7f800000
	b := math.Float32bits(v)
	sign, magnitude := uint16(b>>16&0x8000), b&^(1<<31)
	switch {
	case magnitude > infinity:
		return 0x7e00
	case magnitude < smallestNormal: // In a sum with 0.5, the last bit has the value of a subnormal float16's.
		return sign | uint16(math.Float32bits(math.Float32frombits(magnitude)+0.5))
	}
	magnitude = min(magnitude, largest) - 112<<23
	return sign | uint16((magnitude+0xfff+magnitude>>13&1)>>13)
}

const invalidPage = "the pages must be F16 with K a multiple of 16, or Q8_0 with K a multiple of 32, and K at most 384"

// pageWords returns the size in words of a packed page of type t, or zero if the command cannot have such pages.
func pageWords(c *Command, t DType) uint64 {
	return prod(2, u(c.L), uint64(PackedBlock(t, int(min(c.K, 2*ChunkRows)))/4))
}

func kvPack(c *Command, f *footprint) string {
	page, n := pageWords(c, c.Dst.Type), prod(u(c.M), u(c.L), u(c.K))
	switch {
	case page == 0:
		return invalidPage
	case u(c.Params[KVRow])+u(c.M) > PageRows:
		return "rows Params[0] to Params[0]+M leave the page of 16 rows"
	}
	f.ops = [4]extent{writes(page).as(c.Dst.Type), reads(n), reads(n)}
	f.flop, f.moved = prod(8, n), prod(12, n)
	return ""
}

func attentionPacked(c *Command, f *footprint) string {
	if why := attentionPaged(c, f); why != "" {
		return why
	}
	page := pageWords(c, c.B.Type)
	if page == 0 {
		return invalidPage
	}
	f.ops[2] = reads(prod(u(c.Params[AttentionPages]), page)).as(c.B.Type)
	f.moved = prod(4, sum(f.ops[0].words, f.ops[1].words, prod(u(c.Params[AttentionRows]), page)/PageRows, f.ops[3].words))
	return ""
}
