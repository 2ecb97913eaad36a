package kernel

func unary(c *Command, f *footprint) string {
	if c.Params[UnaryFunction] == 0 || c.Params[UnaryFunction] >= unaryEnd {
		return "Params[0] names no function"
	}
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n)}
	f.flop = prod(ExpFLOP, n)
	return ""
}

func binaryShape(c *Command, f *footprint) string {
	if c.Params[BinaryFunction] == 0 || c.Params[BinaryFunction] >= binaryEnd {
		return "Params[0] names no function"
	}
	dims := [4]uint32{c.M, c.N, c.K, c.L}
	span := func(strides []uint32) uint64 {
		n := uint64(1)
		for i, d := range dims {
			n = sum(n, prod(u(d)-1, u(strides[i])))
		}
		return n
	}
	n := prod(u(c.M), u(c.N), u(c.K), u(c.L))
	stridesA := c.Params[BinaryStridesA : BinaryLastStrideA+1]
	stridesB := c.Params[BinaryStridesB : BinaryLastStrideB+1]
	f.ops = [4]extent{writes(n), reads(span(stridesA)), reads(span(stridesB))}
	f.flop = n
	return ""
}

func reduce(c *Command, f *footprint) string {
	if c.Params[ReduceFunction] == 0 || c.Params[ReduceFunction] > ReduceSquares {
		return "Params[0] names no function"
	}
	n := prod(u(c.M), u(c.N), u(c.K))
	f.ops = [4]extent{writes(prod(u(c.M), u(c.K))), reads(n)}
	f.flop = n
	return ""
}

func transpose(c *Command, f *footprint) string {
	seen, axes := 0, c.Params[TransposePermutation]
	for i := range 4 {
		seen |= 1 << (axes >> (4 * i) & 15)
	}
	if seen != 15 || axes>>16 != 0 {
		return "Params[0] does not name each axis once"
	}
	n, t := prod(u(c.M), u(c.N), u(c.K), u(c.L)), wordType(c.Dst.Type)
	f.ops = [4]extent{writes(n).as(t), reads(n).as(t)}
	return ""
}

func cast(c *Command, f *footprint) string {
	to, from := c.Dst.Type, c.A.Type
	if to.bytes() == 0 || from.bytes() == 0 {
		return "both are to be F32, BF16, I8 or I32"
	}
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(elements(n, to)).as(to), reads(elements(n, from)).as(from)}
	return ""
}

func random(c *Command, f *footprint) string {
	t := F32
	switch c.Params[RandomDistribution] {
	case Bits:
		t = I32
	case Uniform, Normal:
	default:
		return "Params[4] is not 1, 2 or 3"
	}
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n).as(t)}
	f.flop = prod(40, n)
	return ""
}
