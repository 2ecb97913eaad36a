package kernel

func gemmWeightsBack(c *Command, f *footprint) string {
	m, n, k := u(c.M), u(c.N), u(c.K)
	b, ok := weights(c.B.Type, k, n)
	if !ok {
		return "B is not of a type of GGUF, or N is not whole blocks of it"
	}
	a, ok := matrix(m, k, false, u(c.Params[GemmLeadA]), 1, 0)
	if !ok {
		return "the leading dimension Params[0] is shorter than a row of A"
	}
	out := prod(m, n)
	f.ops = [4]extent{writes(out), reads(a), b}
	f.flop, f.moved = prod(2, out, k), prod(4, sum(out, prod(m, k), b.words))
	if c.Flags&Accumulate != 0 {
		f.moved = sum(f.moved, prod(4, out))
	}
	return ""
}

// conv2dExtents returns the extents of the forward convolution's output, input and filters.
func conv2dExtents(c *Command, f *footprint) (out, in, filters extent, err string) {
	d := *c
	d.C = Operand{}
	if err := conv2d(&d, f); err != "" {
		return out, in, filters, err
	}
	out, in, filters = f.ops[0], f.ops[1], f.ops[2]
	out.writes = false
	return out, in, filters, ""
}

func conv2dBackData(c *Command, f *footprint) string {
	out, in, filters, err := conv2dExtents(c, f)
	f.ops = [4]extent{writes(in.words), out, filters}
	return err
}

func conv2dBackFilter(c *Command, f *footprint) string {
	out, in, filters, err := conv2dExtents(c, f)
	f.ops = [4]extent{writes(filters.words), in, out}
	return err
}

func normBack(c *Command, f *footprint) string {
	var more uint64 // rows for the gradients of the weight and the bias
	switch c.Op {
	case RMSNormBack:
		more = 1
	case LayerNormBack:
		more = 2
	}
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(prod(sum(u(c.M), more), u(c.N))), reads(n), reads(u(c.N)).when(c.B != Operand{}), reads(n)}
	f.flop = prod(12, n)
	return ""
}

func softmaxBack(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n), reads(n)}
	f.flop = prod(4, n)
	return ""
}

func xent(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(u(c.M)), reads(n), reads(u(c.M)).as(I32)}
	f.flop = prod(ExpFLOP+4, n)
	return ""
}

func xentBack(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n), reads(u(c.M)).as(I32)}
	f.flop = prod(ExpFLOP+5, n)
	return ""
}

func unaryBack(c *Command, f *footprint) string {
	if c.Params[UnaryFunction] == 0 || c.Params[UnaryFunction] > GELUOf {
		return "Params[0] names no function with a derivative here"
	}
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n), reads(n)}
	f.flop = prod(ExpFLOP+2, n)
	return ""
}

func swigluBack(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(prod(2, n)), reads(n), reads(n), reads(n)}
	f.flop = prod(ExpFLOP+8, n)
	return ""
}

func getRowsBack(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(prod(u(c.K), u(c.N))), reads(n), reads(u(c.M)).as(I32)}
	f.flop, f.moved = n, prod(4, sum(prod(3, n), u(c.M)))
	return ""
}

func attentionBack(c *Command, f *footprint) string {
	if err := attention(c, f); err != "" {
		return err
	}
	q, cache := f.ops[0].words, f.ops[2].words
	all := sum(q, prod(2, cache))
	// If f.flop has saturated, this quotient is wrong, but sizes that large fail the bounds check anyway.
	seen := f.flop / sum(prod(4, u(c.K)), ExpFLOP)
	f.ops = [4]extent{writes(all), reads(all), reads(q)}
	f.flop = prod(seen, sum(prod(10, u(c.K)), ExpFLOP+4))
	return ""
}

func sgd(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n), {}, writes(n).when(c.C != Operand{})}
	f.flop = prod(6, n)
	f.moved = prod(4, sum(prod(3, n), prod(2, f.ops[3].words)))
	return ""
}

func adamw(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n), {}, writes(prod(2, n))}
	f.flop, f.moved = prod(20, n), prod(28, n)
	return ""
}

func clipNorm(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(n), reads(n), reads(1)}
	f.flop = n
	return ""
}
