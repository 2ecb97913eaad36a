package kernel

func groupBy(c *Command, f *footprint) string {
	n := prod(u(c.M), u(c.N))
	f.ops = [4]extent{writes(prod(2, n)).as(I32), reads(n).as(I32), reads(n), writes(n)}
	f.flop = prod(n, n)
	return ""
}

func gemmGrouped(c *Command, f *footprint) string {
	m, n, k := u(c.M), u(c.N), u(c.K)
	all, ok := weights(c.B.Type, prod(u(c.L), n), k)
	if !ok || c.B.Type.Format().Group == 0 || k > 1<<17 {
		return "B is not of a quantized type of GGUF, or K is not whole blocks of it and at most 2^17"
	}
	if prod(n, k/uint64(c.B.Type.Format().Elements), uint64(c.B.Type.Format().Bytes))%4 != 0 {
		return "a matrix of B does not fill whole words"
	}
	used, _ := weights(c.B.Type, prod(min(m, u(c.L)), n), k)
	f.ops = [4]extent{writes(prod(m, n)), reads(prod(m, k)), all, reads(m).as(I32)}
	f.flop, f.moved = prod(2, m, n, k), prod(4, sum(prod(m, n), prod(m, k), used.words, m))
	return ""
}
