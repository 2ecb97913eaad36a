package kernel

import "math/bits"

// These are the indices of the array kernels' Params.
const (
	ArrayFunction = 0 // of ArrayReduce and ArrayScan

	ArrayGemmStridesA = 0 // three strides
	ArrayGemmStridesB = 3

	CorrelateHeight, CorrelateWidth, CorrelateFilterHeight, CorrelateFilterWidth = 0, 1, 2, 3

	JacobiTolerance = 0
)

// accessBytes is the most memory traffic that one access to an element causes.
const accessBytes = 32

// typed returns the extent of n elements of an array kernel.
func typed(n uint64, t DType) extent {
	return extent{words: add(mul(n, uint64(t.ElementSize())), 3) / 4, typ: t}
}

func (n extent) written() extent { n.writes = true; return n }

func (n extent) size() uint64 { return mul(4, n.words) }

// checkAlignment completes the shape function of an array kernel.
func checkAlignment(c *Command, f *footprint) string {
	for i, o := range c.operands() {
		if f.ops[i].typ.ElementSize() == 8 && o.Offset%8 != 0 {
			return "an operand of 8-byte elements must start at a multiple of 8 bytes"
		}
	}
	return ""
}

func checkFold(c *Command) string {
	switch g := c.Params[ArrayFunction]; {
	case g != Plus && g != Times && g != Least && g != Most:
		return "Params[0] is not 1, 3, 5 or 6"
	case c.N > MaxTerms:
		return "N is above 2^16"
	case !c.Dst.Type.isRegister() || c.A.Type.ElementSize() == 0:
		return "Dst must have a register type, and A a type of the array kernels"
	}
	return ""
}

func arrayReduce(c *Command, f *footprint) string {
	if err := checkFold(c); err != "" {
		return err
	}
	n := prod(u(c.M), u(c.N), u(c.K))
	f.ops = [4]extent{typed(u(c.M)*u(c.K), c.Dst.Type).written(), typed(n, c.A.Type)}
	f.flop = n
	if c.B.Buffer != 0 {
		if c.Params[ArrayFunction] != Plus || c.Dst.Type != F64 || c.A.Type != F64 {
			return "only a sum in F64 takes B"
		}
		f.ops[2] = typed(u(c.N), F64)
		f.flop = mul(2, n)
	}
	return checkAlignment(c, f)
}

func arrayScan(c *Command, f *footprint) string {
	if err := checkFold(c); err != "" {
		return err
	}
	f.flop = prod(u(c.M), u(c.N), u(c.K))
	all := typed(f.flop, c.Dst.Type)
	f.ops = [4]extent{all.written(), all}
	return checkAlignment(c, f)
}

func arraySort(c *Command, f *footprint) string {
	if !c.A.Type.isRegister() || c.K > c.N {
		return "A must have a register type, and K must be at most N"
	}
	n, result := u(c.M)*u(c.N), c.A.Type
	if c.Flags&Positions != 0 {
		result = I64
	}
	f.ops = [4]extent{typed(u(c.M)*u(c.K), result).written(), typed(n, c.A.Type)}
	f.flop = mul(n, uint64(bits.Len32(c.N)))
	f.moved = sum(f.ops[0].size(), f.ops[1].size(), mul(16, n))
	return checkAlignment(c, f)
}

func checkIndexing(c *Command) string {
	if c.A.Type.ElementSize() == 0 || c.B.Type != I32 && c.B.Type != I64 {
		return "A must have a type of the array kernels, and B must be I32 or I64"
	}
	return ""
}

func arrayGather(c *Command, f *footprint) string {
	if err := checkIndexing(c); err != "" {
		return err
	}
	f.ops = [4]extent{
		typed(prod(u(c.M), u(c.N), u(c.K)), c.A.Type).written(), typed(prod(u(c.M), u(c.L), u(c.K)), c.A.Type),
		typed(u(c.N), c.B.Type),
	}
	f.moved = add(mul(2, f.ops[0].size()), f.ops[2].size())
	return checkAlignment(c, f)
}

func arraySearch(c *Command, f *footprint) string {
	const cachedSteps = 16
	if !c.A.Type.isRegister() || c.L >= 1<<31 {
		return "A must have a register type, and fewer than 2^31 elements"
	}
	steps := bits.Len32(c.L)
	f.ops = [4]extent{typed(u(c.N), I32).written(), typed(u(c.L), c.A.Type), typed(u(c.N), c.A.Type)}
	f.flop = u(c.N) * uint64(steps)
	f.moved = sum(f.ops[0].size(), f.ops[1].size(), f.ops[2].size(), 8*u(c.N)*uint64(max(steps-cachedSteps, 0)))
	return checkAlignment(c, f)
}

func arrayScatter(c *Command, f *footprint) string {
	if err := checkIndexing(c); err != "" {
		return err
	}
	n := u(c.N) * u(c.K)
	if c.Flags&Accumulate != 0 {
		if !c.A.Type.isRegister() {
			return "a sum needs a register type"
		}
		f.flop = n
	}
	f.ops = [4]extent{typed(u(c.L)*u(c.K), c.A.Type).written(), typed(n, c.A.Type), typed(u(c.N), c.B.Type)}
	f.moved = add(mul(3, f.ops[1].size()), f.ops[2].size())
	return checkAlignment(c, f)
}

// productFLOP returns the cost of so many terms of sums of products, or an error for their type or their length.
func productFLOP(t DType, terms, length uint64) (flop uint64, err string) {
	switch {
	case length > MaxTerms:
		return 0, "a sum has more than 2^16 terms"
	case t == F64:
		return mul(2, terms), ""
	case t == I64:
		return mul(8, terms), ""
	}
	return 0, "Dst must be F64 or I64"
}

// reach returns how many elements a strided tensor spans, and how many distinct ones it has at most.
func reach(lengths, strides []uint32) (span, count uint64) {
	span, count = 1, 1
	for i, n := range lengths {
		span = add(span, u(n-1)*u(strides[i]))
		if strides[i] != 0 {
			count = mul(count, u(n))
		}
	}
	return span, count
}

func arrayGemm(c *Command, f *footprint) (err string) {
	t, results := c.Dst.Type, prod(u(c.L), u(c.M), u(c.N))
	if f.flop, err = productFLOP(t, mul(results, u(c.K)), u(c.K)); err != "" {
		return err
	}
	spanA, countA := reach([]uint32{c.L, c.M, c.K}, c.Params[ArrayGemmStridesA:])
	spanB, countB := reach([]uint32{c.L, c.K, c.N}, c.Params[ArrayGemmStridesB:])
	f.ops = [4]extent{typed(results, t).written(), typed(spanA, t), typed(spanB, t)}
	f.moved = sum(f.ops[0].size(), min(f.ops[1].size(), mul(accessBytes, countA)),
		min(f.ops[2].size(), mul(accessBytes, countB)))
	return checkAlignment(c, f)
}

func arrayCorrelate(c *Command, f *footprint) (err string) {
	h, w := u(c.Params[CorrelateHeight]), u(c.Params[CorrelateWidth])
	kh, kw := u(c.Params[CorrelateFilterHeight]), u(c.Params[CorrelateFilterWidth])
	if kh == 0 || kw == 0 || kh > h || kw > w {
		return "the filter must not be empty, or larger than A"
	}
	t, images, length := c.Dst.Type, u(c.M)*u(c.N), prod(u(c.K), kh, kw)
	if f.flop, err = productFLOP(t, prod(images, (h-kh)*w+w-kw+1, length), length); err != "" {
		return err
	}
	f.ops = [4]extent{
		typed(prod(images, h-kh+1, w-kw+1), t).written(), typed(prod(u(c.M), u(c.K), h, w), t),
		typed(u(c.N)*length, t),
	}
	return checkAlignment(c, f)
}

// Radix returns the radix of the next pass of ArrayFFT when n elements remain, or zero if there is none.
func Radix(n int) int {
	for _, r := range [...]int{4, 2, 3, 5} {
		if n%r == 0 {
			return r
		}
	}
	return 0
}

// IsSmooth reports whether the positive n has no prime factors but 2, 3 and 5.
func IsSmooth(n int) bool {
	for Radix(n) != 0 {
		n /= Radix(n)
	}
	return n == 1
}

func arrayFFT(c *Command, f *footprint) string {
	switch {
	case !c.Dst.Type.IsFloat():
		return "Dst must be F32 or F64"
	case c.N > MaxTransform || !IsSmooth(int(c.N)):
		return "N must be at most 2^12, and a product of 2, 3 and 5"
	case c.Flags&Twiddle != 0 && u(c.N)*u(c.K) >= 1<<31:
		return "N·K must be below 2^31"
	case c.Flags&Twiddle != 0 && c.Flags&ToPairs != 0:
		return "Twiddle excludes ToPairs"
	}
	n := prod(u(c.M), u(c.N), u(c.K), u(c.L))
	part := typed(n, c.Dst.Type)
	f.ops = [4]extent{part.written(), part, part.when(c.B.Buffer != 0), part.written()}
	if c.Flags&FromPairs != 0 {
		f.ops[1], f.ops[2] = typed(mul(2, n), c.Dst.Type), extent{}
	}
	if c.Flags&ToPairs != 0 {
		f.ops[0], f.ops[3] = typed(mul(2, n), c.Dst.Type).written(), extent{}
	}
	f.flop = prod(5, n, uint64(bits.Len32(c.N)))
	f.moved = mul(2, sum(f.ops[0].size(), f.ops[1].size(), f.ops[2].size(), f.ops[3].size()))
	return checkAlignment(c, f)
}

func arrayUntangle(c *Command, f *footprint) string {
	if !c.Dst.Type.IsFloat() || c.N >= 1<<30 {
		return "Dst must be F32 or F64, and N below 2^30"
	}
	frequencies := prod(u(c.M), u(c.N)+1, u(c.L))
	from, to := typed(prod(u(c.M), u(c.N), u(c.L)), c.Dst.Type), typed(frequencies, c.Dst.Type)
	if c.Flags&Inverse != 0 {
		from, to = to, from
	}
	f.ops = [4]extent{to.written(), from, from, to.written()}
	f.flop = mul(14, frequencies)
	return checkAlignment(c, f)
}

func arrayCholesky(c *Command, f *footprint) string {
	if c.N > MaxTriangle {
		return "N is above 64"
	}
	matrix := typed(u(c.N)*u(c.N), F64)
	f.ops = [4]extent{matrix.written(), matrix}
	f.flop = prod(u(c.N), u(c.N), u(c.N))
	return checkAlignment(c, f)
}

func arraySolve(c *Command, f *footprint) string {
	if c.N > MaxTriangle {
		return "N is above 64"
	}
	rows := u(c.M) * u(c.N)
	sides := typed(mul(rows, u(c.K)), F64)
	f.ops = [4]extent{sides.written(), typed(rows*u(c.N), F64), sides}
	f.flop = prod(rows, u(c.N), u(c.K))
	return checkAlignment(c, f)
}

func arrayLU(c *Command, f *footprint) string {
	if c.N > min(MaxPanel, c.K) || c.K > MaxTerms {
		return "N must be at most 32 and at most K, and K at most 2^16"
	}
	panel := typed(u(c.N)*u(c.K), F64)
	f.ops = [4]extent{panel.written(), panel, {}, typed(u(c.K), I64).written()}
	f.flop = prod(u(c.N), u(c.N), u(c.K))
	f.moved = u(c.N) * (2*panel.size() + f.ops[3].size())
	return checkAlignment(c, f)
}

func arrayQR(c *Command, f *footprint) string {
	if c.N > min(MaxPanel, c.K) || c.K > MaxLeaf {
		return "N must be at most 32 and at most K, and K at most 1024"
	}
	columns := u(c.M) * u(c.N)
	panels := typed(columns*u(c.K), F64)
	f.ops = [4]extent{panels.written(), panels, {}, typed(columns, F64).written()}
	f.flop = prod(2, columns, u(c.N), u(c.K))
	return checkAlignment(c, f)
}

func arrayJacobi(c *Command, f *footprint) string {
	blocks := typed(u(c.M)*MaxPanel*MaxPanel, F64)
	f.ops = [4]extent{blocks.written(), blocks}
	f.flop = u(c.M) << 18
	return checkAlignment(c, f)
}
