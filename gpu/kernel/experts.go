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

// gemmExperts is the shape function of GemmExperts. B must hold all L experts, but the memory traffic counts at most
// one expert for each row of A.
func gemmExperts(c *Command, f *footprint) string {
	m, n, k := u(c.M), u(c.N), u(c.K)
	rows, columns := k, n
	if c.Flags&TransB != 0 {
		if c.B.Type.Format().Group > 0 {
			return "B is quantized, which the flag TransB does not allow: use gemm_grouped"
		}
		if c.B.Type != F32 && k > 1<<17 {
			return "K is above 2^17, which the flag TransB allows only for F32"
		}
		rows, columns = n, k
	}
	all, ok := floatsOrWeights(c.B.Type, prod(u(c.L), rows), columns)
	if !ok {
		return "B is neither F32 nor of a type of GGUF, or its rows are not whole blocks"
	}
	used, _ := floatsOrWeights(c.B.Type, prod(min(m, u(c.L)), rows), columns)
	f.ops = [4]extent{writes(prod(m, n)), reads(prod(m, k)), all, reads(m).as(I32)}
	f.flop = prod(2, m, n, k)
	f.moved = prod(4, sum(prod(m, n), prod(m, k), used.words, m))
	return ""
}

// floatsOrWeights returns the extent of a matrix of type t. It reports false unless t is F32, or a weight type whose
// block size divides the number of columns.
func floatsOrWeights(t DType, rows, columns uint64) (extent, bool) {
	if t == F32 {
		return reads(prod(rows, columns)), true
	}
	return weights(t, rows, columns)
}
