package kernel

// A Spec is one row of the kernel table.
type Spec struct {
	Op    Op
	Name  string
	Since string // table version that introduced the kernel
	// Exact reports whether equal inputs give bit-identical results on every device that passes its self-test. Other
	// kernels are bit-identical on all CPUs, and within the tolerance of kerneltest on GPUs. Some kernels are exact only
	// since a later version than their first; see Version.IsExact.
	Exact bool
	// Doc specifies the kernel's operands, sizes, parameters, result and cost. Tensors are dense and row-major unless
	// Doc names a leading dimension. Operands are F32 unless Doc gives a type.
	Doc string

	dims    string // for each of M, N, K, L: the letter if required, ? if optional, - if unused
	flags   uint16
	params  uint8 // number of Params that the kernel uses
	inPlace bool  // Dst may alias an input exactly
	shape   func(*Command, *footprint) string
}

// Specs lists every kernel, sorted by Op. The rest of this comment specifies version 1 of the arithmetic.
//
// A sum over k is a chain of binary32 fused multiply-adds in ascending k, starting from +0.
// A new chain starts every 384 terms, and the chains' sums are added in order, starting from +0.
// This applies to Gemm and to Attention's sum over rows.
//
// A lane sum over i, written lanes(x), uses 16 partial sums, for both dot products and plain sums.
// Lane j accumulates i = j, j+16, … in ascending order (fused for products). Lane j then adds
// lanes j+8, j+4, j+2 and j+1, in that order.
//
// In a kernel's cost, "each operand once" means that the memory traffic is the total size of its operands.
//
// exp(x) is computed in binary32: n = x·0x1.715476p+0 rounded to an integer, ties to even;
// r = fma(n, -0x1.62e4p-1, x), r = fma(n, -0x1.7f7d1cp-20, r); p = 0x1.694p-10 and by
// Horner's rule in fused steps 0x1.125edcp-7, 0x1.555b5ap-5, 0x1.55545p-3,
// 0x1.fffff6p-2, 1, 1; times 2^(n>>1), times 2^(n-(n>>1)). Above 89 it is +Inf, below
// -104 it is 0. sigmoid(x) = 1/(1 + exp(-x)).
//
// sin and cos of a binary64 angle a are computed as follows:
// q = a·0.6366197723675814 rounded to an
// integer, ties to even; r = (a - q·0x1.921fb544p+0) - q·0x1.0b4611a626331p-34, each
// operation rounded; r rounded to binary32; then by q's quadrant the polynomials in
// s = r·r, in fused binary32 steps: sin r = fma(p·s, r, r) with p =
// 0x1.80ap-19, -0x1.a0690cp-13, 0x1.111182p-7, -0x1.555556p-3; cos r = Horner in s of
// 0x1.9a8p-16, -0x1.6c0efap-10, 0x1.55555p-5, -0.5, 1. Beyond 2^20 they are NaN.
//
// log(x) is computed in binary32: x = f·2^e with f from 0x1.6a09e6p-1 to twice that, after scaling
// x by 2^23 if it is below 0x1p-126; z = f - 1, s = z·z; p by Horner's rule in fused steps in z of
// 0x1.204376p-4, -0x1.d7a37p-4, 0x1.de4a34p-4, -0x1.fcba9ep-4, 0x1.23d37ep-3, -0x1.555cap-3,
// 0x1.999d58p-3, -0x1.fffff8p-3, 0x1.555554p-2; y = (p·z)·s; y = fma(e, -0x1.bd0106p-13, y);
// y = fma(-0.5, s, y); fma(e, 0x1.63p-1, z + y). Zero gives -Inf, and negative x gives NaN.
//
// tanh(x): below 0.625 in magnitude, with s = x·x, fma(p·s, x, x), p by Horner in s of
// -0x1.75e1d4p-8, 0x1.52269cp-6, -0x1.b83c5ap-5, 0x1.110726p-3, -0x1.555532p-2; else with the
// sign of x 1 - 2/(exp(2|x|) + 1). erf(x), t = 1/fma(0x1.4f740ap-2, |x|, 1): with the sign of x
// 1 - (p·t)·exp(-x·x), p by Horner in t of 0x1.0fb844p+0, -0x1.7401c6p+0, 0x1.6be1c6p+0,
// -0x1.23531cp-2, 0x1.04f20cp-2.
//
// A NaN result is stored as 0x7fc00000. Kernels that only copy words preserve
// every bit.
var Specs = []Spec{
	{Gemm, "gemm", "1", true, `Dst[M,N] = act(alpha·op(A)[M,K]·op(B)[K,N] + beta·Dst + C[N])
C (bias) is optional. A and B may each be BF16. L is the batch size (0 means 1). Flags: TransA (A is K×M), TransB (B is N×K), one of ReLU, GELU, SiLU.
Params: 0..2 leading dimensions of A, B, Dst in elements (0: dense); 3..5 batch strides of A, B, Dst in elements (A, B: 0 reuses one matrix; Dst: 0 means M times its leading dimension); 6 alpha, 7 beta as binary32 (all bits zero: alpha is 1; beta zero: Dst is not read).
Order of operations: the sum over k; times alpha if that is not 1; fma(beta, Dst, ·) if beta is not zero; plus C; activation: ReLU v > 0 ? v : 0; SiLU v·sigmoid(v); GELU v·sigmoid(u), u = 0x1.988454p+0·fma(0x1.6e4e26p-5·v, v·v, v).
Cost: 2·M·N·K·L FLOP, 20 more per element for GELU and SiLU; 4 bytes for each word that an operand spans, Dst twice if it is read.`,
		"MNK?", TransA | TransB | activation, 8, false, gemm},
	{GemmQ8, "gemm_q8", "1", true, `Dst[M,N] = act(A[M,K]·B[N,K]ᵀ + beta·Dst + C[N]), A and B Q8, K a multiple of 32
C (bias) is optional. Flags: one of ReLU, GELU, SiLU. Params: 0 beta as binary32 (zero: Dst is not read).
For each block of 32 in ascending order: d[j], j < 8, is the integer sum of the products of elements 2j, 2j+1, 16+2j and 16+2j+1; lane j = fma(scale of A·scale of B, d[j], lane j). Then lane j adds lane j+4, j+2 and j+1; the rest is as in gemm.
Cost: 2·M·N·K FLOP, 20 more per element for GELU and SiLU; each operand once, Dst twice if it is read.`,
		"MNK-", activation, 1, false, gemmBlocks},
	{GemmQ4, "gemm_q4", "1", true, `Dst[M,N] = act(A[M,K]·B[N,K]ᵀ + beta·Dst + C[N]), A Q8 and B Q4, K a multiple of 32
Otherwise the same as gemm_q8.`,
		"MNK-", activation, 1, false, gemmBlocks},
	{GemmI8, "gemm_i8", "1", true, `Dst I32[M,N] = A[M,K]·B[N,K]ᵀ, A and B I8, K a multiple of 4 and below 2^17
Cost: 2·M·N·K FLOP; each operand once.`,
		"MNK-", 0, 0, false, gemmInts},
	{Quantize, "quantize", "1", true, `Dst[M,N] = A[M,N] quantized, Dst Q8 or Q4, N a multiple of 32
m is the largest magnitude in a block; scale = m/127 for Q8, m/7 for Q4; an element is v/scale rounded to an integer, ties to even, and at most 127 or 7 in magnitude. A scale of zero gives zeros. A block with an element that is not finite has scale 0x7fc00000 and zeros.
Cost: 4·M·N FLOP; each operand once.`,
		"MN--", 0, 0, false, quantize},
	{GemmGGUF, "gemm_gguf", "2", true,
		`Dst[M,N] = act(A[M,K]·B[N,K]ᵀ + beta·Dst + C[N]), B weights in a GGUF block format
Types of B, in blocks of 32: 1 BF16, 16 F16, 17 Q4_0, 18 Q4_1, 19 Q5_0, 20 Q5_1, 21 Q8_0, 22 IQ4_NL; in blocks of 256: 23 Q2_K, 24 Q3_K, 25 Q4_K, 26 Q5_K, 27 Q6_K, 28 IQ4_XS. K is a multiple of the block size and at most 2^17; B is padded to whole words. C, flags and Params as in gemm_q8.
Terms are added in ascending order from +0. For M above 4 there is a single sum. Otherwise term i goes to lane i mod 32, and then lane j adds lane j+16, j+8, j+4, j+2 and j+1. The rest is as in gemm.
For BF16 and F16, a term is one fused product. Other weights are scale·integer - minimum in groups of 32 (Q2_K, Q3_K, Q6_K: 16), and A is converted to Q8 as in quantize. A term covers one group for M above 4, and otherwise 4 elements: with d the integer sum of their products and s that of A's integers, v = scale·d; v = fma(minimum, -s, v) if the type has a minimum; sum = fma(scale of A, v, sum).
Since version 3 the flag Lanes sums as for M up to 4, and Chain as for M above 4. With either flag, a row of Dst does not depend on M.
Since version 7, B may be 29 MXFP4, in blocks of 32. A block is a byte e and 16 bytes of codes in the order of Q4_0. The scale is 2^(e-128), codes 0 to 7 are the integers 0, 1, 2, 3, 4, 6, 8 and 12, and codes 8 to 15 are their negatives.
Cost: as in gemm_q8.`,
		"MNK-", activation | Lanes | Chain, 1, false, gemmWeights},
	{GemmFast, "gemm_fast", "4", false, `Dst = the result of gemm, with the sum in any order
Operands, flags, Params and cost as in gemm. Every device runs gemm, but a node below level 10 may use cuBLAS.`,
		"MNK?", TransA | TransB | activation, 8, false, gemm},
	{Conv2D, "conv2d", "1", true, `Dst[M,N,h',w'] = act(A[M,K,h,w] convolved with B[N,K/L,kh,kw] + C[N])
M images, K channels in L groups (0: 1), N filters; C (bias) is optional. Flags: one of ReLU, GELU, SiLU.
Params: 0,1 h, w; 2,3 h', w'; 4 kernel, 5 stride, 6 top and left padding, 7 dilation (0: 1), each encoded as height + width·2^16. Positions outside A count as zero. (K/L)·kh·kw is at most 2^20.
The sum runs over channel, row and column of the kernel in that order, like the sum over k in gemm; then plus C; activation as in gemm.
Cost: 2·M·N·h'·w'·(K/L)·kh·kw FLOP, 20 more per element for GELU and SiLU; each operand once.`,
		"MNK?", activation, 8, false, conv2d},
	{Conv2DBackData, "conv2d_back_data", "1", true,
		`Dst[M,K,h,w] = the gradient of conv2d's input; A[M,N,h',w'] is the output gradient and B the filters
Sizes and Params as in conv2d. The sum for an element is one chain over filter, row and column of the kernel, using only the weights that touch that element. Use reduce for the bias gradient.
Cost: 2·M·N·h'·w'·(K/L)·kh·kw FLOP; each operand once.`,
		"MNK?", 0, 8, false, conv2dBackData},
	{Conv2DBackFilter, "conv2d_back_filter", "1", true,
		`Dst[N,K/L,kh,kw] = the gradient of conv2d's filters; A[M,K,h,w] is the input and B[M,N,h',w'] the output gradient
Sizes and Params as in conv2d. The sum for a weight is one chain over image, row and column of the output, using only the positions where the weight falls inside A.
Cost: 2·M·N·h'·w'·(K/L)·kh·kw FLOP; each operand once.`,
		"MNK?", 0, 8, false, conv2dBackFilter},
	{GemmF16, "gemm_f16", "4", false, `Dst = the result of gemm_fast, for which A and B may be rounded to binary16
Every device runs gemm, but a node below level 10 may use fp16 tensor cores with binary32 sums. The result is unspecified if an element of A or B is not finite in binary16.`,
		"MNK?", TransA | TransB | activation, 8, false, gemm},
	{WinogradInput, "winograd_input", "4", true,
		`Dst[36,N,L] = the input transform of Winograd's F(4×4, 3×3) convolution for L tiles of A[M,N,h,w]
Params: 0..7 as in conv2d, with a 3×3 kernel and a stride and dilation of 1; 8 the first tile; 9 the distance between the 36 matrices in elements, at least N·L. Tiles of 4×4 cover the output h'×w', and are numbered by image, row and column. A tile's patch is the 6×6 inputs that its windows read, with zeros outside A.
The transform of d0..d5, with p = fma(-4, d2, d4), q = fma(-4, d1, d3), r = d4 - d2 and s = d3 - d1, is fma(4, d0 - d2, r), p + q, p - q, fma(2, s, r), fma(-2, s, r), fma(-4, s, d5 - d3). It is applied to each row of a patch and then to each column, and element (i, j) goes to matrix 6·i + j.
A convolution is this kernel, a gemm of 36 batches with the transformed filters G·f·Gᵀ as A, and winograd_output. The rows of 24·G are (6, 0, 0), (-4, -4, -4), (-4, 4, -4), (1, 2, 4), (1, -2, 4), (0, 0, 24).
Cost: 216·N·L FLOP; 288·N·L bytes.`,
		"MN-L", 0, 10, false, winogradInput},
	{WinogradOutput, "winograd_output", "4", true,
		`L tiles of Dst[M,N,h',w'] = act(the output transform of A[36,N,L] + C[N])
Sizes and Params as in winograd_input. C (bias) is optional. Flags: ReLU. Other tiles are left unchanged, and the parts of a tile outside h'×w' are dropped.
The transform of m0..m5, with p = m1 + m2, q = m1 - m2, r = m3 + m4 and s = m3 - m4, is (m0 + p) + r, fma(2, s, q), fma(4, r, p), fma(8, s, q) + m5. It is applied to each column of a tile's 6×6 elements and then to each row; then plus C; activation as in gemm.
Cost: 146·N·L FLOP; 212·N·L bytes.`,
		"MN-L", FlagReLU, 10, false, winogradOutput},
	{GemmGGUFBack, "gemm_gguf_back", "6", true,
		`Dst[M,N] = A[M,K]·B[K,N], the gradient of gemm_gguf's input; A is the output gradient and B the weights
B has a type of gemm_gguf, and N is a multiple of its block size. An element of B has the value that get_rows gives; A is not quantized. With the flag Accumulate the product is added to Dst. Params: 0 the leading dimension of A in elements (0: dense).
The sum over k is as in gemm, but with Accumulate the chains' sums are added to +0 + Dst. The result is therefore that of one gemm with beta = 1 for every 384 rows of B.
Cost: 2·M·N·K FLOP; 4·M·K bytes, B, and Dst, twice with Accumulate.`,
		"MNK-", Accumulate, 1, false, gemmWeightsBack},
	{GemmAffine, "gemm_affine", "6", true,
		`Dst[M,N] = A[M,K], quantized to 8 bits, times the weights B I8[N/16,K/4,16,4], dequantized
Weight (k, n) is B[n/16, k/4, n mod 16, k mod 4], and K is at most 2^15. C holds four rows of N: each column's scale and bias, and as int32 its zero point and the sum of its weights. The scale s and the zero point of A follow.
byte(v) is v rounded towards zero and clamped to 0..255, and 0 for NaN. z = byte(A's zero point); q = byte(A/s rounded to an integer, ties to even, plus z). In wrapping int32, d = Σ q·weight - z·the column's sum - its zero point·Σ (q - z). Dst = d·(s·scale) + bias, with d and each operation rounded.
Cost: 2·M·N·K FLOP; each operand once.`,
		"MNK-", 0, 0, false, gemmAffine},
	{RMSNorm, "rmsnorm", "1", true, `Dst[M,N] = (inv·A[M,N])·B[N], inv = 1/sqrt(lanes(A·A)/N + eps) for each row
B is optional (without it, the result is inv·A). Params: 0 eps as binary32. Dst may be A.
Cost: 4·M·N FLOP; each operand once.`,
		"MN--", 0, 1, true, rmsnorm},
	{LayerNorm, "layernorm", "1", true,
		`Dst[M,N] = (inv·(A - mean))·B[N] + C[N], mean = lanes(A)/N, inv = 1/sqrt(lanes((A-mean)²)/N + eps) for each row
B and C are optional; with both the last step is one fma. Params: 0 eps as binary32. Dst may be A.
Cost: 8·M·N FLOP; each operand once.`,
		"MN--", 0, 1, true, layernorm},
	{Softmax, "softmax", "1", true, `Dst[M,N] = e/lanes(e), e = exp(A - m), m the maximum of the row
A NaN makes its row NaN; elements equal to m count as exp(0). Dst may be A.
Cost: 23·M·N FLOP; each operand once.`,
		"MN--", 0, 0, true, softmax},
	{LogSoftmax, "log_softmax", "1", true, `Dst[M,N] = (A - m) - log(lanes(exp(A - m))), m the maximum of each row
A NaN makes its row NaN; elements equal to m count as exp(0). Dst may be A. Cost: 24·M·N FLOP; each operand once.`,
		"MN--", 0, 0, true, logSoftmax},
	{BatchNorm, "batchnorm", "1", true,
		`Dst[M,N,K] = (A[M,N,K] - mean)·(scale/sqrt(variance + eps)) + bias for channel n < N, by one fma
B[4,N] holds the scale, bias, mean and variance of the channels. Params: 0 eps as binary32. Dst may be A.
Cost: 2·M·N·K FLOP; each operand once.`,
		"MNK-", 0, 1, true, batchnorm},
	{RMSNormBack, "rmsnorm_back", "1", true,
		`Dst[M+1,N] = the gradient of rmsnorm's input, followed by one row with the weight gradient
A[M,N] is the input, B[N] the weight (optional) and C[M,N] the output gradient. Params: 0 eps. h = inv·A, g = C·B: inv·(g - h·(lanes(g·h)/N)); the last row is a chain of C·h over the rows.
Cost: 12·M·N FLOP; each operand once.`,
		"MN--", 0, 1, false, normBack},
	{LayerNormBack, "layernorm_back", "1", true,
		`Dst[M+2,N] = the gradient of layernorm's input, followed by two rows with the weight and bias gradients
A[M,N] is the input, B[N] the weight (optional) and C[M,N] the output gradient. Params: 0 eps. h = inv·(A - mean), g = C·B: inv·((g - lanes(g)/N) - h·(lanes(g·h)/N)); then a chain of C·h and a sum of C over the rows, in order.
Cost: 12·M·N FLOP; each operand once.`,
		"MN--", 0, 1, false, normBack},
	{SoftmaxBack, "softmax_back", "1", true,
		`Dst[M,N] = A·(B - lanes(A·B)), where A is the softmax output and B its gradient
Dst may be A or B. Cost: 4·M·N FLOP; each operand once.`,
		"MN--", 0, 0, true, softmaxBack},
	{CrossEntropy, "xent", "1", true,
		`Dst[M] = (m + log(lanes(exp(A - m)))) - A[i,B[i]], A[M,N], B I32[M] the classes, m the maximum of each row
The loss is 0 where B[i] is outside 0..N-1, which lets callers ignore rows. Cost: 24·M·N FLOP; each operand once.`,
		"MN--", 0, 0, false, xent},
	{CrossEntropyBack, "xent_back", "1", true,
		`Dst[M,N] = scale·(softmax(A) - 1 at B[i], 0 elsewhere), the gradient of xent with respect to A; 0 in ignored rows
Params: 0 scale as binary32 (all bits zero: 1). Dst may be A. Cost: 25·M·N FLOP; each operand once.`,
		"MN--", 0, 1, true, xentBack},
	{RMSNormBackData, "rmsnorm_back_data", "7", true,
		`Dst[M,N] = the gradient of rmsnorm's input, as in rmsnorm_back but without the row of the weight gradient
Cost: 12·M·N FLOP; each operand once.`,
		"MN--", 0, 1, false, normBack},
	{Add, "add", "1", true, `Dst[M,N] = A[M,N] + B[M,N], or B[N] for every row with the flag ByRow
Dst may be A or B. Cost: M·N FLOP; each operand once.`,
		"MN--", ByRow, 0, true, pairwise},
	{Mul, "mul", "1", true, `Dst[M,N] = A[M,N]·B[M,N], or B[N] for every row with the flag ByRow
Dst may be A or B. Cost: M·N FLOP; each operand once.`,
		"MN--", ByRow, 0, true, pairwise},
	{Unary, "unary", "1", true, `Dst[M,N] = f(A[M,N]), element by element
Params: 0 f; 1, 2 its parameters p and q as binary32. f: 1 -v; 2 |v|; 3 v²; 4 sqrt v; 5 1/v; 6 exp v; 7 log v; 8 sin v; 9 cos v; 10 tanh v; 11 sigmoid v; 12 erf v; 13 v > 0 ? v : 0; 14 v < 0 ? p·v : v; 15 v < 0 ? p·(exp v - 1) : v; 16 log(1 + exp v); 17 v·sigmoid v; 18 gelu as in gemm; 19 p·v + q clamped to [0, 1]; 20 v times function 19; 21 v clamped to [p, q]; 22 floor; 23 ceil; 24 nearest integer, ties to even; 25 sign (-1, 0 or 1).
Function 16 is max(v, 0) + log(1 + exp(-|v|)). In functions 14 and 15, p has no default.
Dst may be A. Cost: 20·M·N FLOP; each operand once.`,
		"MN--", 0, 3, true, unary},
	{Binary, "binary", "1", true, `Dst[M,N,K,L] = f(A, B), element by element, Dst dense
Params: 0 f; 1..4 strides of A in elements along M, N, K, L, 5..8 those of B; 0 broadcasts. f: 1 A+B; 2 A-B; 3 A·B; 4 A/B; 5 min; 6 max; 7 A < 0 ? A·B : A. min and max propagate NaN, and return A if both are zeros.
Cost: M·N·K·L FLOP; every word that an operand spans.`,
		"MNKL", 0, 9, false, binaryShape},
	{UnaryBack, "unary_back", "1", true,
		`Dst[M,N] = B·f'(A), where A is unary's input, B the output gradient and f one of 1 to 18
Params as in unary. At 0, functions 13 to 15 use the derivative from the left, and function 2 uses 0.
With s = sigmoid v, f'(v) is: 1 -1; 2 sign v; 3 2·v; 4 0.5/sqrt v; 5 -1/(v·v); 6 exp v; 7 1/v; 8 cos v; 9 -sin v; 10 1 - tanh v·tanh v; 11 s·(1 - s); 12 0x1.20dd76p+0·exp(-v·v); 13 to 15: 1 for v > 0, else 0, p and p·exp v; 16 s; 17 s·fma(v, 1 - s, 1); 18 t·fma(v·(0x1.988454p+0·fma(3·(0x1.6e4e26p-5·v), v, 1)), 1 - t, 1), t the sigmoid of gelu in gemm.
Dst may be A or B. Cost: 22·M·N FLOP; each operand once.`,
		"MN--", 0, 3, true, unaryBack},
	{Expression, "expression", "6", true, `Dst[M,N,K,L] = a stack program over A, B and C, element by element
Flags: bit 4·i + d broadcasts operand i (A is 0) along axis d (M is 0), where it then has length 1. An operand holds one or more planes, which are dense tensors of that shape. An operand that the program does not load must be zero.
Params: the program, in up to 40 little-endian bytes followed by zeros. It may have 4 values on the stack, and must leave one. 1: push the binary32 in the next 4 bytes; 2: replace c, x, y by y if c is zero, else by x; 3: push the top value again; 32 + 8·i + p: push the element of plane p of operand i; 64 + f: apply a function of unary other than 14, 15 and 19 to 21; 96 + f: replace x, y by a function of binary, or by 1 or 0 for 8 x = y, 9 x ≠ y, 10 x < y, 11 x ≤ y. Each instruction rounds its result.
Dst may be A, B or C if that has one plane. Cost: for each element, 20 FLOP for a function of unary and 1 for any other function or a selection; each operand once.`,
		"MNKL", 1<<12 - 1, 10, true, expression},
	{SwiGLU, "swiglu", "1", true, `Dst[M,N] = (A·sigmoid(A))·B, element by element
Dst may be A or B. Cost: 22·M·N FLOP; each operand once.`,
		"MN--", 0, 0, true, swiglu},
	{SwiGLUBack, "swiglu_back", "1", true,
		`Dst[2,M,N] = the gradients of swiglu's A and B, where C is the output gradient
s = sigmoid(A): (C·B)·(s·fma(A, 1 - s, 1)), and C·(A·s). Cost: 28·M·N FLOP; each operand once.`,
		"MN--", 0, 0, false, swigluBack},
	{GetRows, "get_rows", "1", true, `Dst[M,N] = A[B[i],·] for i < M, A a table of K rows of N, B I32[M]
A may be Q8, if N is a multiple of 32: an element is scale·i, rounded. Since version 2, A may also have a gemm_gguf weight type, if N is a multiple of its block size: an element is scale·integer, rounded, minus the minimum.
A row number outside 0..K-1 gives a row of NaN. Cost: 8·M·N + 4·M bytes.`,
		"MNK-", 0, 0, false, getRows},
	{RoPE, "rope", "1", true,
		`Dst[M,N,K] = A[M,N,K] with pairs of each head rotated by the angle (Params[0] + token)·B[pair]
M tokens, N heads of K elements, of which the first L are rotated (0: all), B[L/2] frequencies. Pairs are (2i, 2i+1), with the flag Halves (i, i+L/2): x' = fma(x, cos, -(y·sin)), y' = fma(x, sin, y·cos), each product rounded once. The angle is a product in binary64.
Params: 0 position of the first token. With the flag Back the sine is negated. Dst may be A.
Cost: 3·M·N·L + 20·M·L FLOP; each operand once.`,
		"MNK?", Halves | Back, 1, true, rope},
	{KVAppend, "kv_append", "1", true, `Dst[p+i,·] = A[i,·] and C[p+i,·] = B[i,·] for i < M, rows of N elements
Dst and C are the caches of keys and values, K rows each, both written. Params: 0 the row p.
Cost: 16·M·N bytes.`,
		"MNK-", 0, 1, false, kvAppend},
	{Attention, "attention", "1", true, `Dst[M,N,K] = softmax(scale·A·keys)·values for M tokens, N heads of K elements
A[M,N,K] queries; B, C caches of keys and values, [rows, L, K]; head h reads KV head h/(N/L). With the flag Causal token i sees rows 0..Params[0]+i, else all.
Params: 0 position of the first token; 1 rows of the cache in use, at most 2^20; 2 scale as binary32 (all bits zero: 1/sqrt(K)).
score = scale·lanes(query·key); e = exp(score - largest); Dst = sum over rows of e·value, divided by lanes(e). A NaN score makes the head NaN.
Since version 2, Params: 3 window: a token sees only that many of its most recent rows (0: all); 4 cap as binary32: score = cap·tanh(score/cap) (all bits zero: none).
Cost: (4·K + 20) FLOP for each row seen by each head, 20 more with a cap, at most a window of rows for each token; each operand once.`,
		"MNKL", Causal, 5, false, attention},
	{GetRowsBack, "get_rows_back", "1", true,
		`Dst[B[i],·] += A[i,·] for i < M in ascending order, Dst a table of K rows of N, B I32[M]
Row numbers outside 0..K-1 are ignored. Cost: M·N FLOP; 12·M·N + 4·M bytes.`,
		"MNK-", 0, 0, false, getRowsBack},
	{AttentionBack, "attention_back", "1", true,
		`Dst = the gradients of attention's queries, keys and values, concatenated; A holds the queries, keys and values, concatenated, and B is the output gradient
Sizes, flags and Params 0..2 as in attention; keys and values have Params[1] rows. p = e/lanes(e); d = lanes(B·value); s = scale·(p·(d - lanes(p·d))). The query gradient is a chain of s·key over rows. The key and value gradients are chains of s·query and p·B over the heads of a group and then over tokens.
Cost: (10·K + 24) FLOP for each row seen by each head; each operand once.`,
		"MNKL", Causal, 3, false, attentionBack},
	{AttentionPaged, "attention_paged", "3", true,
		`Dst[M,N,K] = attention over a KV cache in pages of 16 rows, bit-identical to attention
A, sizes, flags and Params 0..4 as in attention. B[P,2,16,L,K] holds the pages, each with keys and then values; C I32[rows/16, rounded up]: row r lies in page C[r/16]. A page number outside 0..P-1 means page P-1.
Params: 5 the number of pages P.
Cost: as in attention, and the size of C.`,
		"MNKL", Causal, 6, false, attentionPaged},
	{AttentionF16, "attention_f16", "4", false,
		`Dst = the result of attention, for which queries, keys, values and softmax weights may be rounded to binary16
Operands, flags, Params and cost as in attention, or as in attention_paged if Params[5] is not 0. Every device runs attention, but a node below level 10 may use fp16 tensor cores and an online softmax. The result is unspecified if a query, key or value is not finite in binary16.`,
		"MNKL", Causal, 6, false, anyAttention},
	{KVPack, "kv_pack", "5", true,
		`rows p..p+M-1 of the page Dst = the keys A[M,L,K] and the values B[M,L,K], in 16 or 8 bits
Dst is F16, with K a multiple of 16, or Q8_0, with K a multiple of 32. K is at most 384. Params: 0 the row p; p+M is at most 16.
A page has a block for the keys of each head, and then one for the values of each head. In a block, element d of row r has index 16·d + r for keys, and 256·(d/16) + 16·r + d mod 16 for values. An F16 block has 16·K binary16 numbers. A Q8_0 block has 16·K int8 integers and then binary16 scales, of which that of element d of row r has index 16·(d/32) + r.
Rounding to binary16 is to nearest, ties to even, and saturates at ±65504; NaN gives 0x7e00. A scale is m/127 rounded to binary16, m the largest magnitude of its 32 elements, and NaN if one of them is not finite. An integer is v/scale rounded, ties to even, and at most 127 in magnitude; it is 0 unless the scale is above 0.
Cost: 8·M·L·K FLOP; 12·M·L·K bytes.`,
		"M-KL", 0, 1, false, kvPack},
	{AttentionPacked, "attention_packed", "5", true,
		`Dst[M,N,K] = attention over a KV cache whose pages kv_pack has written
B holds the pages, and is F16 or Q8_0; an element of Q8_0 is scale·integer. Other operands, sizes, flags and Params as in attention_paged.
A score is the sum over d, as in gemm, of (scale·query)·key, and is then capped. Rows 384·c to 384·c + 383 form chunk c. For the rows that a token sees of a chunk: m is the largest score; e = exp(score - m) as in softmax; s = lanes(e); p = the sum of e·value as in gemm.
Over the chunks of which the token sees a row: w = exp(m - the largest m) as in softmax; Dst = the sum of w·p as in gemm, divided by lanes(w·s).
Cost: as in attention_paged, with the bytes that the keys and values have in their type.`,
		"MNKL", Causal, 6, false, attentionPacked},
	{AttentionSinks, "attention_sinks", "6", true,
		`Dst[M,N,K] = attention in which each head has one more score, its sink, that weights no value
Everything is as in attention_packed if B is not F32, else as in attention_paged if Params[5] is not 0, else as in attention.
Params: 6 the index in A of N sinks, at least M·N·K.
With m the largest score apart from the sink, exp(sink - m) as in softmax is added to the divisor.
Cost: as without sinks.`,
		"MNKL", Causal, 7, false, attentionSinks},
	{SDPA, "sdpa", "7", true,
		`Dst[S,M,N,K] = dropout(softmax(scale·A·keys + mask))·values, for S sequences of M tokens with N heads of K elements
A[S,M,N,K] holds the queries, and K is at most 256. B holds the keys [S,R,L,K] and then the values; head h reads KV head h/(N/L). With the flag Masked (0x2), a mask [S,N,M,R] follows them. Its first three axes have length 1 unless the flags MaskBySequence (0x4), MaskByHead (0x8) and MaskByToken (0x10) are set. With the flag Causal, token i sees only rows 0..i.
Params: 0..3 seed and counter as in random; 4 S; 5 R, at most 2^15; 6 scale, 7 dropout rate as binary32, from +0 to below 1; 8 the first tile; 9 the number of tiles, at most 2^16.
A tile is a block of up to 128 tokens of one head. Tiles are numbered by sequence, block and head, and there are fewer than 2^31. Other tiles of Dst are left unchanged. A tile has R rows, but with Causal at most 128·(block + 1).
For a token and each of its tile's rows: z = scale·(the sum of query·key as in gemm), plus the mask, or -Inf if the token does not see the row. With m the largest z, p is 0 if m is -Inf, NaN if m is +Inf or a z is NaN, and otherwise as in softmax. For token i of tile t and row r, u is uniform element (128·t + i)·R' + r of random, where R' is R rounded up to a multiple of 4. f = 1/(1 - rate) if u < 1 - rate, else 0. Dst = the sum of (p·f)·value as in gemm.
In version 9, the flag HalfScores (0x20) computes the sum of query·key as in gemm_half. From version 10 on, it has no effect.
Cost: 4·K + 24 FLOP for each token and row of the tiles, 40 more with dropout; the tiles' share of each operand once. For the FLOP, K counts as at least 16, and a tile's tokens as at least 32.`,
		"MNKL", Causal | Masked | maskAxes | HalfScores, 10, false, sdpa},
	{SDPABack, "sdpa_back", "7", true,
		`Dst = the gradients of sdpa's queries, keys and values, concatenated; C[S,M,N,K] is the output gradient
A, B, sizes, flags, Params, p and f as in sdpa. d = (the sum of C·value as in gemm)·f; s = (scale·(d - lanes(p·d)))·p. A query's gradient is the sum of s·key as in gemm. With HalfScores in version 9, the sum of C·value is as in gemm_half.
Each tile in ascending order adds to the gradients of its rows, so zero those first. It adds the sum over its tokens, as in gemm, of s·query for a key and of (p·f)·C for a value. The bits do not depend on how the tiles are divided among commands.
Cost: as in sdpa, with 10·K in place of 4·K.`,
		"MNKL", Causal | Masked | maskAxes | HalfScores, 10, false, sdpa},
	{Rotary, "rotary", "7", true,
		`Dst[m,n,k,i] = A[m,n,k,i]·B[0,n,i] + A[m,n,k,(i + L/2) mod L]·B[1,n,i], for A[M,N,K,L] and B[2,N,L]
This is rope with the flag Halves, for tables of cosines and signed sines that the caller has computed. L is even. Each product is rounded.
Cost: 3·M·N·K·L FLOP; each operand once.`,
		"MNKL", 0, 0, false, rotary},
	{ArgMax, "argmax", "1", true, `Dst I32[M] = the lowest index of the maximum of each row of A[M,N]
NaN is below everything; a row of NaN gives 0. Cost: M·N FLOP; each operand once.`,
		"MN--", 0, 0, false, argmax},
	{TopK, "topk", "1", true, `Dst[M,K], C I32[M,K] = the K largest of each row of A[M,N] and their indices
The order is descending, with the lowest index first on ties; NaN is below everything. Cost: M·N·(1 + bits of K) FLOP; each operand once.`,
		"MNK-", 0, 0, false, topk},
	{Sample, "sample", "1", true, `Dst I32[M] = an index sampled from each row of A[M,N]
Params: 0,1 seed; 2,3 counter, row i uses counter+i (low word first); 4 temperature, 5 top-p as binary32. K: top-k, 0 is off. N is at most 2^20. A temperature not above 0 gives argmax.
Weights: exp((x - m)/temperature), m the largest; 1 where x = m; 0 for NaN. If top-p is in (0, 1) or K is set, the indices are sorted as in topk; otherwise they keep their order. Only the first K are kept, and of these the shortest prefix whose weight reaches top-p·their sum. u = (word 0 of Philox4x32-10 with key seed and counter {counter, 0, 0})>>8 · 2^-24. The result is the first index whose running sum is above u·sum or, if there is none, the last with a weight above 0. Sums are binary64, in order.
Cost: M·N·(22 + bits of N) FLOP; each operand once.`,
		"MN?-", 0, 6, false, sample},
	{Reduce, "reduce", "1", true, `Dst[M,K] = f over n < N of A[M,N,K]
Params: 0 f: 1 sum; 2 mean; 3 largest; 4 smallest; 5 product; 6 sum of squares. 1, 2 and 6 are lane sums over n, 2 then divided by N; 5 multiplies in order, starting from 1. 3 and 4 propagate NaN.
Cost: M·N·K FLOP; each operand once.`,
		"MNK-", 0, 1, false, reduce},
	{Pool2D, "pool2d", "1", true, `Dst[M,h',w'] = f over a window of A[M,h,w]
Params: 0,1 h, w; 2,3 h', w'; 4 kernel, 5 stride, 6 top and left padding, 7 dilation (0: 1), each encoded as height + width·2^16; 8 f: 2 mean excluding padding, 3 maximum, 7 mean including zero padding. Every window must overlap A. Sums are in order from 0. NaN propagates.
Cost: M·h'·w'·kh·kw FLOP; each operand once.`,
		"M---", 0, 9, false, pool2d},
	{Fill, "fill", "1", true, `Dst[M,N] = Params[0], the bits of an F32 or I32
Cost: 4·M·N bytes.`,
		"MN--", 0, 1, false, fill},
	{Copy, "copy", "1", true, `Dst[M,N] = A[M,N], both F32 or both I32
Params: 0, 1 leading dimensions of A and Dst in elements (0: dense). Cost: 8·M·N bytes.`,
		"MN--", 0, 2, false, copyShape},
	{Transpose, "transpose", "1", true, `Dst[i0,i1,i2,i3] = A with its axes permuted, both F32 or both I32
A[M,N,K,L]. Params: 0 the permutation: bits 4j..4j+3 give the axis of A that becomes axis j of Dst; each of 0..3 must appear once. Cost: 8·M·N·K·L bytes.`,
		"MNKL", 0, 1, false, transpose},
	{Cast, "cast", "1", true, `Dst[M,N] = A[M,N] converted to another type: F32, BF16, I8 or I32
To BF16: ties to even. To integers: towards zero, saturating, 0 for NaN. Cost: each operand once.`,
		"MN--", 0, 0, false, cast},
	{Random, "random", "1", true,
		`Dst[M,N] = random values from Philox4x32-10 with key seed and counter {counter + i/4, 0, 0}, word i mod 4 of its output for element i
Params: 0,1 seed; 2,3 counter (low word first); 4 distribution: 1 the raw word, Dst I32; 2 uniform, (word >> 8)·2^-24; 3 normal (Box-Muller): from the words u and v of an even and an odd element, r = sqrt(-2·log(((u >> 8) + 1)·2^-24)), the angle a = (v >> 8)·(2^-24·6.283185307179586) in binary64; the even one is r·cos a, the odd one r·sin a.
Cost: 40·M·N FLOP; each operand once.`,
		"MN--", 0, 5, false, random},
	{Im2col, "im2col", "6", true, `Dst[K,kh,kw,M,h',w'] = the windows of A[M,K,h,w], with +0 outside A
Params as in conv2d. With this matrix, a convolution and its gradients are matmuls. Cost: each operand once.`,
		"M-K-", 0, 8, false, im2col},
	{Col2im, "col2im", "6", true, `Dst[M,K,h,w] = the gradient of im2col's input, where A[K,kh,kw,M,h',w'] is the output gradient
Params as in conv2d. The terms of an element are added to +0 in the order of A. Cost: one FLOP for each element of A; each operand once.`,
		"M-K-", 0, 8, false, col2im},
	{SGD, "sgd", "1", true, `Dst[M,N] = Dst - lr·v, v = g, or with C[M,N] C = mu·C + g and v = C; g = A + decay·Dst
Params: 0 lr, 1 mu, 2 decay as binary32. Each step is one fma; the decay step is skipped if decay is 0. Cost: 6·M·N FLOP; each operand once, outputs twice.`,
		"MN--", 0, 3, false, sgd},
	{AdamW, "adamw", "1", true, `Dst[M,N] = w - lr·((m/c1)/(sqrt(v/c2) + eps)), w = Dst - (lr·decay)·Dst
A[M,N] the gradient g; C[2,M,N] holds m and v: m = b1·m + (1-b1)·g, v = b2·v + (1-b2)·(g·g).
Params: 0 lr, 1 b1, 2 b2, 3 eps, 4 decay, 5 c1, 6 c2 as binary32; c1 = 1 - b1^t and c2 = 1 - b2^t at step t. Outermost sums are fmas. Cost: 20·M·N FLOP; each operand once, outputs twice.`,
		"MN--", 0, 7, false, adamw},
	{ClipNorm, "clip_norm", "1", true, `Dst[M,N] = A·s, s = n > max ? max/n : 1, n = sqrt(B[1])
Params: 0 max as binary32. B is the sum of squares, computed with reduce, of all tensors that are clipped together. Dst may be A. Cost: M·N FLOP; each operand once.`,
		"MN--", 0, 1, true, clipNorm},
	{GroupBy, "group_by", "6", true,
		`Dst I32[2,M·N], C[M·N] = the keys A I32[M,N] in ascending order, then the row of each, and its value in B[M,N]
Equal keys keep their order. With each token's experts as keys and their weights as values, this groups tokens by expert.
Cost: (M·N)² FLOP; each operand once.`,
		"MN--", 0, 0, false, groupBy},
	{GemmGrouped, "gemm_grouped", "6", true,
		`Dst[i,·] = A[i,·]·B[C[i],·,·]ᵀ for i < M, A[M,K], B[L,N,K] quantized weights, C I32[M]
A row has the bits of gemm_gguf with the flag Chain, and B has one of its types other than BF16 and F16. A matrix fills whole words. A number outside 0..L-1 means matrix L-1. Rows with the same matrix are fastest if they are adjacent.
Cost: 2·M·N·K FLOP; Dst, A and C once, and min(M, L) matrices.`,
		"MNKL", 0, 0, false, gemmGrouped},
	{GemmExperts, "gemm_experts", "7", true,
		`Dst[i,·] = A[i,·]·B[C[i],·,·] for i < M, A[M,K], B[L,K,N] weights, C I32[M]
B is F32 or has a type of gemm_gguf, and N is then a multiple of its block size. A row has the bits of gemm for F32, and otherwise those of gemm_gguf_back. A number outside 0..L-1 means matrix L-1. Rows with the same matrix are fastest if they are adjacent.
With the flag TransB, B is [L,N,K] and each matrix is transposed. B is then F32, BF16 or F16; use gemm_grouped for quantized weights. With 16 bits, K is a multiple of 32 and at most 2^17, and a row has the bits of gemm_gguf with the flag Chain.
Cost: 2·M·N·K FLOP; Dst, A and C once, and min(M, L) matrices.`,
		"MNKL", TransB, 0, false, gemmExperts},
	{CausalConv, "causal_conv", "6", true,
		`Dst[i,n] = silu(sum over j < K of B[j,n]·X[i+j,n]), where X is the state C[K-1,N] followed by A[M,N]
K is 2 to 8. The sum is a chain of fused multiply-adds from +0. C becomes the last K-1 rows of X, so the bits do not depend on how the rows are divided among commands.
Cost: (2·K + 20)·M·N FLOP; each operand once.`,
		"MNK-", 0, 0, false, causalConv},
	{DeltaRule, "delta_rule", "6", true,
		`Dst[M,N,K] = the gated delta rule over M tokens in order, which updates the state C[N,K,K] of N heads
A[M,2·L+N,K] holds L queries, L keys and N values for each token; head h uses query and key h mod L. B[M,N] holds the decays. K is a multiple of 16 up to 128, and M at most 4096.
Params: 0 the index in B of the betas [M,N].
With r(x) = 1/sqrt(lanes(x·x) + 1e-6), for each column S of a head's state and its element v of the value: u = the sum over d of key·S as in gemm; delta = (v - (decay·r(key))·u)·(beta·r(key)); S[d] = fma(key[d], delta, decay·S[d]); Dst = a chain of fused query·S from +0, times r(query)/sqrt(K). The bits do not depend on how the tokens are divided among commands.
Cost: 7·M·N·K·K FLOP; Dst, A, the decays and the betas once, and C twice.`,
		"MNKL", 0, 1, false, deltaRule},
	{GemmRotated, "gemm_rotated", "7", true,
		`Dst[M,N] = op(A)[M,K]·op(B)[K,N] + C[N], with both operands rotated and quantized to 8 bits in blocks of 64 along K
C (bias) is optional. Flags: TransA, TransB, AddTo (0x4). Params: 0..2 as in gemm. K is at most 2^17. B is F32 or has a type of gemm_gguf. Its stored rows and their distance are then whole blocks, and an element has the value that get_rows gives.
Each row of op(A) and each column of op(B) is padded with zeros to whole blocks. In a block, v[i] is negated if (i/8) AND (i mod 8) has an odd number of bits set. Then for h = 1, 2, 4, 8, 16 and 32, each pair (v[i], v[i+h]) with i AND h = 0 becomes (v[i] + v[i+h], v[i] - v[i+h]).
m is the largest |v[i]| of a block of A, and the largest |v[2i]| + |v[2i+1]| of a block of B. An integer is v[i]·(127/max(m, 2^-100)), rounded to binary32 and then to an integer, ties to even. The scale is m·0x1.020408p-10 with its last two bits cleared. It is NaN if some v[i] is, or if m is at least 2^100.
The sum starts from +0, or from Dst with the flag AddTo. For each block in ascending order, with d the sum of its integers' products: sum = fma(d·scale of A, scale of B, sum). Then C is added.
From version 10 on, the operands are balanced first. For each k, take the nonzero ones of the first 64 elements in row k of op(B). If there are none, k is dead and f = g = 0. Otherwise e is the mean of their exponent fields, each limited to the range from 87 to 167; f has the bits floor(128·e)·2^16, and g = 1/f. Nonzero elements of column k of op(A) are multiplied by f, and those of row k of op(B) by g, or by +Inf if k is dead.
A guard then tests each balanced block. For j < 4, s[j] is a chain from +0 of the fused squares of v[j], v[j+4] and so on. An element is resolved if v[i]·v[i] > fma((s[0] + s[1]) + (s[2] + s[3]), 2^-11, 2^-110). A block is coarse if it is not all zeros, and has no resolved element, or fewer than 23/64 (in A) or 42/64 (in B) times the number of its k below K that are not dead.
If a row of op(A) or a column of op(B) has a coarse block, its results are ((+0 or Dst) + C) + the sum of the original operands as in gemm. A product keeps its bits if it is divided along M, and before version 10 also along N, or along K between blocks.
Cost: 2·M·N·K FLOP; the elements of each operand once, Dst twice with AddTo, and 2·(M + N)·K bytes. A quarter of the FLOP count towards the limit of a list.`,
		"MNK-", TransA | TransB | AddTo | Unguarded, 3, false, gemmScaled},
	{GemmHalf, "gemm_half", "9", true,
		`Dst[M,N] = op(A)[M,K]·op(B)[K,N] + C[N], with both operands scaled and rounded to 16 bits in blocks of 64 along K
Operands, flags and Params as in gemm_rotated, and from version 10 on also the balancing and the guard. K is at most 2^16.
Each row of op(A) and each column of op(B) is padded with zeros to whole blocks. In a block, r is the power of two for which r·max(2^-100, every |v[i]|) is at least 2 and below 4. For j < 4, s[j] is a chain from +0 of the fused squares of r·v[j], r·v[j+4] and so on. n = sqrt((s[0] + s[1]) + (s[2] + s[3])).
An integer is v[i]·((4080/max(n, 2^-10))·r), rounded to binary32, then to an integer and then to binary16, each with ties to even. The scale is (n/4080)/r. It is NaN if some v[i] is not finite.
The sum starts from +0, or from Dst with the flag AddTo. For each block in ascending order, with d the sum of its integers' products: sum = fma(d, scale of A·scale of B, sum). Then C is added. Every partial sum of d is below 2^24, so binary32 holds it exactly.
Cost: as in gemm_rotated, with 4·(M + N)·K bytes for the integers. Half of the FLOP count towards the limit of a list.`,
		"MNK-", TransA | TransB | AddTo | Unguarded, 3, false, gemmScaled},
}

// tableIndex maps an Op to its index in Specs plus one. Zero means that no such kernel exists.
var tableIndex = func() (r [256]uint8) {
	for i := range Specs {
		r[Specs[i].Op] = uint8(i + 1)
	}
	return r
}()

// Find returns the row of op, or nil if there is none.
func Find(op Op) *Spec {
	if op == Custom {
		return &CustomSpec
	}
	if op.IsOwn() {
		return &LaunchSpecs[op-Arguments]
	}
	if op.IsArray() {
		return &ArraySpecs[op-ArrayMap]
	}
	if int(op) >= len(tableIndex) || tableIndex[op] == 0 {
		return nil
	}
	return &Specs[tableIndex[op]-1]
}
