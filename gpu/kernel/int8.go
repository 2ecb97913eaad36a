package kernel

// The weights of GemmAffine are stored in panels of PanelColumns columns, in which PanelDepth consecutive elements of a
// column share a word. The dot product instructions of CPUs and GPUs read that layout as it is.
const PanelColumns, PanelDepth = 16, 4

func gemmAffine(c *Command, f *footprint) string {
	m, n, k := u(c.M), u(c.N), u(c.K)
	if n%PanelColumns != 0 || k%PanelDepth != 0 || k > MaxAffineDepth {
		return "N is not a multiple of 16, or K is not a multiple of 4 up to 2^15"
	}
	f.ops = [4]extent{writes(mul(m, n)), reads(mul(m, k)), reads(mul(n, k/4)).as(I8), reads(4*n + 2)}
	f.flop = prod(2, m, n, k)
	return ""
}

// MaxAffineDepth is the largest K of GemmAffine, at which products of 8-bit differences still add up within 32 bits.
const MaxAffineDepth = 1 << 15
