package kernel

// SDPABlock is the number of tokens in a whole tile of SDPA and SDPABack.
const SDPABlock = 128

// These limits of SDPA and SDPABack bound the scratch memory of a tile, and the launches of a command.
const (
	MaxSDPARows  = 1 << 15
	MaxSDPAHead  = 256
	MaxSDPATiles = 1 << 16
)

// A tile costs as if it had at least MinSDPATokens tokens and heads of minSDPAHead elements, because a GPU needs as
// long for a smaller one.
const (
	MinSDPATokens = 32
	minSDPAHead   = 16
)

const maskAxes = MaskBySequence | MaskByHead | MaskByToken

// An SDPATile is a block of tokens of one head and one sequence.
type SDPATile struct {
	Sequence, Head     uint64
	FirstToken, Tokens uint64
	// Rows is the number of keys for which the tile has scores.
	Rows uint64
}

func (c *Command) sdpaBlocks() uint64 { return (u(c.M) + SDPABlock - 1) / SDPABlock }

// SDPATileCount returns the number of tiles in the operands of an SDPA or SDPABack command, which may compute only some
// of them.
func (c *Command) SDPATileCount() uint64 {
	return prod(u(c.Params[SDPASequences]), c.sdpaBlocks(), u(c.N))
}

// SDPATile returns the tile with the given number.
func (c *Command) SDPATile(number uint64) SDPATile {
	block := number / u(c.N)
	t := SDPATile{
		Sequence: block / c.sdpaBlocks(), Head: number % u(c.N), FirstToken: block % c.sdpaBlocks() * SDPABlock,
		Rows: u(c.Params[SDPARows]),
	}
	t.Tokens = min(SDPABlock, u(c.M)-t.FirstToken)
	if c.Flags&Causal != 0 {
		t.Rows = min(t.Rows, t.FirstToken+SDPABlock)
	}
	return t
}

// SDPAMaskShape returns the lengths of a mask's first three axes. An axis of length 1 is broadcast.
func (c *Command) SDPAMaskShape() (sequences, heads, tokens uint64) {
	length := func(flag uint16, n uint32) uint64 {
		if c.Flags&flag == 0 {
			return 1
		}
		return u(n)
	}
	return length(MaskBySequence, c.Params[SDPASequences]), length(MaskByHead, c.N), length(MaskByToken, c.M)
}

// SDPAParts returns commands that compute all tiles of c in order, whatever range of tiles c names. Each costs at most
// maxFLOP, unless it has only one tile. The division changes no bit.
func (c *Command) SDPAParts(maxFLOP uint64) (parts []Command) {
	var divide func(first, end uint64)
	divide = func(first, end uint64) {
		count := end - first
		if count > MaxSDPATiles || count > 1 && c.sdpaFLOP(first, end) > maxFLOP {
			divide(first, first+count/2)
			divide(first+count/2, end)
			return
		}
		part := *c
		part.Params[SDPAFirstTile], part.Params[SDPATiles] = uint32(first), uint32(count)
		parts = append(parts, part)
	}
	divide(0, c.SDPATileCount())
	return parts
}

// scoresOfTokens returns the number of billed scores that one head has for the first tokens of a sequence.
func (c *Command) scoresOfTokens(tokens uint64) uint64 {
	if rest := tokens % SDPABlock; rest > 0 && rest < MinSDPATokens {
		tokens += MinSDPATokens - rest
	}
	rows := u(c.Params[SDPARows])
	if c.Flags&Causal == 0 {
		return tokens * rows
	}
	growing := min(tokens, rows) / SDPABlock // Each of these blocks has more rows than the one before it.
	triangle := SDPABlock * SDPABlock * growing * (growing + 1) / 2
	return triangle + (tokens-growing*SDPABlock)*min(rows, (growing+1)*SDPABlock)
}

// scoresBefore returns the number of billed scores in the tiles before one. It takes constant time, because checking a
// command is free.
func (c *Command) scoresBefore(number uint64) uint64 {
	t := c.SDPATile(number)
	ofHead := t.Sequence*c.scoresOfTokens(u(c.M)) + c.scoresOfTokens(t.FirstToken)
	return ofHead*u(c.N) + t.Head*max(t.Tokens, MinSDPATokens)*t.Rows
}

// sdpaFLOP returns the billed FLOP of the tiles from first up to end, including their softmax and any dropout.
func (c *Command) sdpaFLOP(first, end uint64) uint64 {
	const ofSoftmax, ofDropout = ExpFLOP + 4, 40
	dim := max(u(c.K), minSDPAHead)
	each := 4*dim + ofSoftmax
	if c.Op == SDPABack {
		each += 6 * dim
	}
	if c.Params[SDPADropout] != 0 {
		each += ofDropout
	}
	return mul(c.scoresBefore(end)-c.scoresBefore(first), each)
}

// checkSDPA returns the reason why the sizes, flags or parameters of an SDPA or SDPABack command are invalid, or "".
func checkSDPA(c *Command) string {
	const bitsOfOne = 0x3f800000
	p := &c.Params
	switch {
	case c.N%c.L != 0:
		return "the number of heads N is not a multiple of the KV heads L"
	case c.K > MaxSDPAHead:
		return "K is above 256"
	case p[SDPARows] == 0 || p[SDPARows] > MaxSDPARows:
		return "the rows Params[5] must be 1 to 2^15"
	case p[SDPADropout] >= bitsOfOne:
		return "the dropout rate Params[7] must be at least +0 and below 1"
	case c.Flags&maskAxes != 0 && c.Flags&Masked == 0:
		return "the axes of a mask need the flag Masked"
	case c.SDPATileCount() >= 1<<31:
		return "the operands have 2^31 tiles or more"
	case p[SDPATiles] == 0 || p[SDPATiles] > MaxSDPATiles:
		return "the number of tiles Params[9] must be 1 to 2^16"
	case u(p[SDPAFirstTile])+u(p[SDPATiles]) > c.SDPATileCount():
		return "the tiles Params[8]+Params[9] exceed those of the operands"
	}
	return ""
}

// sdpa is the shape function of SDPA and SDPABack. The operands must hold all tiles, but the cost covers only the range
// of tiles that the command computes.
func sdpa(c *Command, f *footprint) string {
	if err := checkSDPA(c); err != "" {
		return err
	}
	sequences, rows := u(c.Params[SDPASequences]), u(c.Params[SDPARows])
	queries := prod(sequences, u(c.M), u(c.N), u(c.K))
	keysAndValues := prod(2, sequences, rows, u(c.L), u(c.K))
	var mask uint64
	if c.Flags&Masked != 0 {
		mask = mul(prod(c.SDPAMaskShape()), rows)
	}
	f.ops = [4]extent{writes(queries), reads(queries), reads(sum(keysAndValues, mask))}
	if c.Op == SDPABack {
		f.ops[0], f.ops[3] = writes(sum(queries, keysAndValues)), reads(queries)
	}
	first, tiles := u(c.Params[SDPAFirstTile]), u(c.Params[SDPATiles])
	words := sum(f.ops[0].words, f.ops[1].words, f.ops[2].words, f.ops[3].words)
	f.flop = c.sdpaFLOP(first, first+tiles)
	f.moved = prod(4, words/c.SDPATileCount(), tiles)
	return ""
}
