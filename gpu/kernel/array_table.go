package kernel

import "slices"

// These are the array kernels, which ArraySpecs specifies.
const (
	ArrayMap Op = 176 + iota
	ArrayReduce
	ArrayScan
	ArraySort
	ArrayGather
	ArrayScatter
	ArrayGemm
	ArrayCorrelate
	ArrayFFT
	ArrayUntangle
	ArrayCholesky
	ArraySolve
	ArrayLU
	ArrayQR
	ArrayJacobi
	ArraySearch
	arrayEnd
)

// Only the array kernels take these element types. They also take F32, I8 and I32.
const (
	U8 DType = I32 + 1 + iota
	I16
	U16
	U32
	I64
	U64
	F64
)

// ElementSize returns the bytes of an element of the array kernels, or zero for a type that they do not take.
func (t DType) ElementSize() int {
	switch t {
	case I8, U8:
		return 1
	case I16, U16:
		return 2
	case F32, I32, U32:
		return 4
	case F64, I64, U64:
		return 8
	}
	return 0
}

// Register returns the type in which the array kernels compute with t, which is I32 for the small integers.
func (t DType) Register() DType {
	if size := t.ElementSize(); size == 1 || size == 2 {
		return I32
	}
	return t
}

func (t DType) isRegister() bool { return t.ElementSize() >= 4 }

// IsFloat reports whether t is F32 or F64.
func (t DType) IsFloat() bool { return t == F32 || t == F64 }

// These are the flags of the array kernels.
const (
	Descending   = 1 << 0 // ArraySort: the largest element comes first
	Positions    = 1 << 1 // ArraySort: Dst gets the positions of the elements
	AfterEqual   = 1 << 0 // ArraySearch: equal elements count too
	Twiddle      = 1 << 0 // ArrayFFT: the transform is the first step of a longer one
	FromPairs    = 1 << 1 // ArrayFFT: A has both parts of each element
	ToPairs      = 1 << 2 // ArrayFFT: Dst gets both parts of each element
	Inverse      = 1 << 0 // ArrayUntangle: the input is the spectrum of real numbers
	Upper        = 1 << 0 // ArraySolve: A is upper triangular
	UnitDiagonal = 1 << 1 // ArraySolve: the diagonal of A counts as 1
)

// These are the limits and the fixed sizes of the array kernels.
const (
	MaxTerms     = 1 << 16 // of one sum, product or scan
	ArrayChain   = 256     // terms after which a sum of products starts a new chain
	MaxTransform = 1 << 12 // elements of one transform
	MaxTriangle  = 64      // rows of a triangular matrix
	MaxPanel     = 32      // columns of a panel, and rows of a block of ArrayJacobi
	MaxLeaf      = 1024    // rows of a panel of ArrayQR
)

// Float64Slowdown is how many times longer the reference GPU takes for arithmetic in F64 than in F32.
const Float64Slowdown = 32

// IsArray reports whether op is an array kernel.
func (op Op) IsArray() bool { return op >= ArrayMap && op < arrayEnd }

// IsFloat64 reports whether c is a valid command of an array kernel that does arithmetic in F64.
func (c *Command) IsFloat64() bool {
	switch c.Op {
	case ArrayMap:
		var p MapProgram
		return p.Decode(c) == "" && p.Float64FLOP > 0
	case ArraySort, ArrayGather, ArraySearch:
		return false
	}
	return c.Op.IsArray() && c.Dst.Type == F64
}

// AllSpecs returns the rows of all built-in kernels.
func AllSpecs() []Spec { return slices.Concat(Specs, ArraySpecs[:]) }

// ArraySpecs lists the array kernels, sorted by Op. Specs lacks them, because a device without float64 has none, and
// because programs reach them through package array instead of builders. The rest of this comment specifies their
// arithmetic.
//
// Their element types are 0 F32, 2 I8, 5 I32, 6 U8, 7 I16, 8 U16, 9 U32, 10 I64, 11 U64 and 12 F64. Those of 4 and 8
// bytes are the register types, and the smaller ones are I32 in a register. An operand of 8-byte elements starts at a
// multiple of 8 bytes. Arithmetic in F64 costs 32 times as much as other arithmetic.
//
// Integers wrap. A float becomes an integer by rounding towards zero and saturating in the register type, and NaN
// becomes 0. A NaN that a kernel computes is stored as 0x7fc00000 or 0x7ff8000000000000.
//
// A chain is a sequence of fused multiply-adds in ascending order. A sum of products starts a chain from +0 every 256
// terms, and adds the chains in order, starting from +0.
//
// In F32, the functions are those of unary. In F64, a polynomial is evaluated by Horner's rule in fused steps, with the
// nearest binary64 of each coefficient. Rounding to an integer adds and subtracts 1.5·2^52, and the addition is fused
// with a product before it. A constant's high part is its nearest binary64, and its low part that of the rest.
//
// exp(x) limits x to -750..710. Then n = x·log2(e), rounded; r = x - n·ln 2, fused, with the high and then the low
// part; p = the Taylor polynomial of degree 13; h = n/2, rounded; the result is (p·2^h)·2^(n-h). sigmoid(x) = 1/(1 +
// exp(-x)). tanh(x) has the sign of x and the magnitude t/(t + 2). With y = min(2·|x|, 40), t is exp(y) - 1, or below
// 0.35 the product of y and the Taylor polynomial of (exp(y) - 1)/y of degree 12.
//
// log(x) has x = m·2^e with m from the high part of sqrt(1/2) to below twice that. With f = m - 1, s = f/(m + 1) and
// z = s·s, R = z·(the polynomial in z with the coefficients 2/3, 2/5, ... 2/21). The result is the chain of s·(R - f),
// e·(the low part of ln 2) and e·(its high part), from f. Zero gives -Inf, and a negative x gives NaN.
//
// sin(x) and cos(x) first subtract the nearest multiple of 2π as exp does, and limit the rest to ±2^30. They then
// subtract the nearest multiple q of π/2 likewise. With z = r·r, cos r is the Taylor polynomial in z of degree 8, and
// sin r is r times that of sin(r)/r. The quadrant q selects one of them and its sign.
//
// angle(y, x) is that of the point (x, y). r is the smaller magnitude over the larger, or for equal ones 1, or 0 if
// both are 0. If r > sqrt(2) - 1, then t = (r - 1)/(r + 1) and o = π/4; otherwise t = r and o = 0. With z = t·t, the
// angle starts as fma(P(z)·z, t, t) + o. It is subtracted from π/2 if |y| > |x|, then from π if x has the sign bit, and
// gets the sign of y. From degree 10 down, P has the coefficients -0.019162068915902577, 0.03921955253255129,
// -0.05085030492810941, 0.058580687568615106, -0.06664502215671447, 0.07692182535116648, -0.09090904549884611,
// 0.11111111014561013, -0.14285714284657894, 0.1999999999999548 and -0.3333333333333333.
//
// root(j, n) is exp(-2πi·j/n) for 0 ≤ j < n. It is computed in F64 from the same polynomials, with the integer
// q = (8·j + n)/(2·n) and r = ((4·j - q·n)/n)·(π/2).
var ArraySpecs = [...]Spec{
	{ArrayMap, "array_map", "9", true, `Dst[M,N,K,L] = a typed stack program over A, B and C, element by element
Params: 40 little-endian bytes, which hold strides, then an offset in elements if Dst has fewer than 4 bytes for each, then the program, and then zeros. Strides and offsets are LEB128 numbers below 2^32.
Flags: bit 4·i + d says that a stride of operand i (Dst is 0) along axis d (M is 0) is given. Any other stride is the stride times the length of the next inner axis whose stride is not 0, or 1. The elements of Dst must lie in row-major order without overlap.
The program may have 4 values on the stack, and must leave one of Dst's register type. 1: replace the I32 c, x and y by y if c is 0, else by x; 2: push the top again; 3: push the I64 index of the element plus the number that follows; 4 + i: push the element of input i (A is 0); 8 + i: likewise, at the offset that follows; 16 + t: convert to type t; 32 + t, 48 + t, 64 + t: push the constant of register type t that follows, as an I8, as an I32 or F32, or in 8 bytes; 96 + f: a unary function; 128 + f: a binary function of two values of one type.
The unary functions take floats, and are 1, 2, 4, 6 to 11 and 22 to 25 of unary, and 12 in F32. The binary ones are 1 to 6 of binary; the comparisons 8 to 11 of expression, which give an I32; 12 the remainder of the floored quotient; and for integers 13 and, 14 or, 15 xor, 16 shift left and 17 shift right; and in F64 18 angle. The quotient of integers is floored, and it and the remainder are 0 for a divisor of 0. A shift by a negative count or by the width or more shifts all bits out.
Dst may be an input that has its size, strides and offset. Cost: for each element, 20 FLOP for a transcendental function, 40 for an angle, 64 for a remainder or a quotient of integers, 8 for another quotient or a square root, and 1 for any other operation; each operand's span, but at most 32 bytes for each access.`,
		"MNKL", 1<<16 - 1, 10, true, arrayMap},
	{ArrayReduce, "array_reduce", "9", true, `Dst[M,K] = f over n < N of A[M,N,K], converted to the register type of Dst
Params: 0 f: 1 sum; 3 product; 5 minimum; 6 maximum, as in binary. N is at most 2^16. The order is that of a lane sum, whose lanes start from the identity of f.
With the optional B F64[N], A and Dst are F64, and the terms of the sum are the fused products A·B.
Cost: M·N·K FLOP, twice that with B; each operand once.`,
		"MNK-", 0, 1, false, arrayReduce},
	{ArrayScan, "array_scan", "9", true, `Dst[m,n,k] = f(Dst[m,n-1,k], A[m,n,k]), from Dst[m,0,k] = A[m,0,k], in a register type
Params and the limit of N as in array_reduce. Dst may be A. Cost: M·N·K FLOP; each operand once.`,
		"MNK-", 0, 1, true, arrayScan},
	{ArraySort, "array_sort", "9", true, `Dst[M,K] = the first K of each sorted row of A[M,N], which has a register type
The order is ascending, or descending with the flag Descending (0x1). NaN is the largest float, and -0 is below +0.
With the flag Positions (0x2), Dst I64 gets the positions instead. The two zeros are then equal, and equal elements keep their order.
Cost: M·N·(bits of N) FLOP; each operand once, and 16·M·N bytes.`,
		"MNK-", Descending | Positions, 0, false, arraySort},
	{ArrayGather, "array_gather", "9", true, `Dst[m,n,k] = A[m,B[n],k], for A[M,L,K] of any type and B[N] of I32 or I64
A negative position counts from the end, and one outside -L..L-1 gives zeros. Cost: B, and Dst twice.`,
		"MNKL", 0, 0, false, arrayGather},
	{ArrayScatter, "array_scatter", "9", true, `Dst[B[n],k] = A[n,k] for n < N in ascending order, for Dst[L,K] and A[N,K] of one type
B is as in array_gather, and a position outside Dst is ignored. With the flag Accumulate (0x1), A has a register type and is added.
Cost: N·K FLOP with Accumulate; B, and A three times.`,
		"-NKL", Accumulate, 0, false, arrayScatter},
	{ArrayGemm, "array_gemm", "9", true, `Dst[L,M,N] = A[L,M,K]·B[L,K,N] as sums of products, all F64 or all I64
Params: 0..2 the strides of A's axes in elements, 3..5 those of B's. K is at most 2^16.
Cost: 2·L·M·N·K FLOP, four times that in I64; each operand's span, but at most 32 bytes for each element.`,
		"MNKL", 0, 6, false, arrayGemm},
	{ArrayCorrelate, "array_correlate", "9", true,
		`Dst[m,n,y,x] = the sum of the products A[m,k,y+i,x+j]·B[n,k,i,j] over k, i and j, all F64 or all I64
Params: 0, 1 the height and width of A; 2, 3 those of B, which are not larger. Dst has every position at which B fits. A sum has at most 2^16 terms.
Cost: 2 FLOP for each term and each position in A, four times that in I64; each operand once.`,
		"MNK-", 0, 4, false, arrayCorrelate},
	{ArrayFFT, "array_fft", "9", true, `Dst + i·C = the discrete Fourier transform along N of A + i·B [M,N,K,L], all F32 or all F64
B is optional, and counts as +0. N is at most 2^12, and has no prime factors but 2, 3 and 5. With the flag Twiddle (0x1), element n at k is also multiplied by root(n·k, N·K), which must be below 2^31, and the results have the shape [M,K,N,L].
With the flag FromPairs (0x2), A[M,N,K,2,L] has both parts, and there is no B. With ToPairs (0x4), which excludes Twiddle, Dst has both parts likewise, and there is no C.
The passes are Stockham's. From n = N and s = 1, the radix r is the first of 4, 2, 3 and 5 that divides n. For p < n/r and q < s, a butterfly takes the elements x(k) = q + s·(p + k·n/r). Its result y(j), times root(p·j, n) unless j is 0, goes to q + s·(r·p + j). Then n becomes n/r, and s becomes s·r.
With t(k) = x(k) + x(r-k) and u(k) = x(k) - x(r-k), radix 4 has y(0), y(2) = (x(0) + x(2)) ± t(1) and y(1), y(3) = (x(0) - x(2)) ∓ i·u(1). An odd radix has y(0) = x(0) + t(1) + t(2), and y(j), y(r-j) = a ± i·b. With root(j·k mod r, r) = c + i·d, a is the chain of c·t(k) from x(0), and b that of d·u(k) from the first product.
The product (x + i·y)·(c + i·d) is fma(x, c, -(y·d)) + i·fma(x, d, y·c).
Cost: 5·M·N·K·L·(bits of N) FLOP; each operand twice.`,
		"MNKL", Twiddle | FromPairs | ToPairs, 0, false, arrayFFT},
	{ArrayUntangle, "array_untangle", "9", true, `Dst + i·C [M,N+1,L] = the spectrum of 2·N real numbers, from the transform Z = A + i·B [M,N,L] of their pairs, all F32 or all F64
Element k is f·(s - i·t), with s = p + conj(q) and t = (p - conj(q))·root(k, 2·N) as in array_fft. Here p = Z[k mod N], q = Z[(N - k) mod N] and f = 1/2. N is below 2^30.
With the flag Inverse (0x1), Z[M,N+1,L] is such a spectrum, and the transform of the result [M,N,L] is the pairs. Then p = Z[N - k], q = Z[k] and f = 1/(2·N), and for k = 0 their imaginary parts count as +0.
Cost: 14·M·(N + 1)·L FLOP; each operand once.`,
		"MN-L", Inverse, 0, false, arrayUntangle},
	{ArrayCholesky, "array_cholesky", "9", true, `Dst[N,N] = the lower Cholesky factor of the lower triangle of A, in F64
N is at most 64. With d the chain of -Dst[i,k]·Dst[j,k] over k < j from A[i,j], an element is sqrt(d) on the diagonal, d/Dst[j,j] below it, and +0 above it.
Cost: N³ FLOP; each operand once.`,
		"-N--", 0, 0, false, arrayCholesky},
	{ArraySolve, "array_solve", "9", true, `Dst[M,N,K] = the solutions of A[M,N,N]·Dst = B for M lower triangular matrices, in F64
N is at most 64. Row i is the chain of -A[i,j]·Dst[j] over j < i from B[i], divided by A[i,i] unless the flag UnitDiagonal (0x2) is set. With the flag Upper (0x1), rows and columns are numbered from the end.
Cost: M·N²·K FLOP; each operand once.`,
		"MNK-", Upper | UnitDiagonal, 0, false, arraySolve},
	{ArrayLU, "array_lu", "9", true, `Dst[N,K] = the LU factors of the N columns in A[N,K], in F64; C I64[K] = the row of A that each row comes from
N is at most 32 and at most K, which is at most 2^16. For each column j, the first row from j on with the largest magnitude is exchanged with row j; NaN is the largest. Unless that pivot is zero, the elements below it are multiplied by 1/pivot. Each later column then gets, below row j, the fused product of those and its negated element in row j.
Cost: N²·K FLOP; each operand N times.`,
		"-NK-", 0, 0, false, arrayLU},
	{ArrayQR, "array_qr", "9", true, `Dst[M,N,K] = the QR factors of M panels of N columns in A[M,N,K], in F64; C F64[M,N] = each column's tau
N is at most 32 and at most K, which is at most 1024. As in LAPACK, R is on and above the diagonal, and each reflector v without its leading 1 is below it.
Sums are lane sums over the rows below j, in which row i has lane i - j - 1. With x the diagonal element of column j and s the sum of its squares, tau is 0 and nothing changes if s < 2^-900. Otherwise n = sqrt(fma(x, x, s)), negated if x < 0; tau = 1 + x/n; x becomes -n, and v is the column times 1/(x + n). Each later column y gets the fused product of v and -tau·(y[j] + the sum of v·y).
Cost: 2·M·N²·K FLOP; each operand once.`,
		"MNK-", 0, 0, false, arrayQR},
	{ArrayJacobi, "array_jacobi", "9", true, `Dst[M,32,32] = the rotation U of one sweep of Jacobi's method on each symmetric A[M,32,32], in F64
U starts as the identity, and only the lower triangle of A is read. Params: 0 the tolerance as binary32. The pairs p < q follow in row-major order. With a = A[p,p], b = A[q,q] and c = A[p,q], a pair is skipped unless |c| > tolerance·max(|a|, |b|).
h = (b - a)/(2·c); t = 1/(|h| + sqrt(fma(h, h, 1))), negated if h < 0; cos = 1/sqrt(fma(t, t, 1)); sin = t·cos. The elements x and y in the rows p and q of A and U become fma(cos, x, -(sin·y)) and fma(sin, x, cos·y). Then a becomes a - t·c, b becomes b + t·c, c becomes 0, and the rows of A are copied to its columns.
Cost: 2^18·M FLOP; each operand once.`,
		"M---", 0, 1, false, arrayJacobi},
	{ArraySearch, "array_search", "9", true, `Dst I32[N] = the number of elements of the sorted A[L] that come before each of B[N], which has the same register type
L is below 2^31. NaN is the largest float, and the two zeros are equal. With the flag AfterEqual (0x1), equal elements count too.
The search starts from p = 0 and r = L. While r is not 0, p grows by s = r - r/2 if A[p + s - 1] counts, and r becomes r/2.
Cost: N·(bits of L) FLOP; each operand once, and 8 bytes for each step beyond the sixteenth.`,
		"-N-L", AfterEqual, 0, false, arraySearch},
}
