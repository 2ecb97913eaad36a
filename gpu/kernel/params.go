package kernel

// This file names the indexes of Command.Params. Specs gives the meaning and the encoding of each parameter.

// These are the parameters of Gemm, GemmFast and GemmF16. GemmGGUFBack has only GemmLeadA, and
// GemmRotated and GemmHalf only the leading dimensions.
const (
	GemmLeadA = iota // leading dimension, in elements
	GemmLeadB
	GemmLeadDst
	GemmBatchA // distance between the matrices of a batch, in elements
	GemmBatchB
	GemmBatchDst
	GemmAlpha
	GemmBeta
)

// QuantizedGemmBeta is the parameter of GemmQ8, GemmQ4 and GemmGGUF.
const QuantizedGemmBeta = 0

// These are the parameters of the kernels that slide a window over images: the convolutions, Pool2D, Im2col, Col2im and
// the Winograd transforms. From WindowKernel on, each holds a height and a width.
const (
	WindowHeight = iota
	WindowWidth
	WindowOutHeight
	WindowOutWidth
	WindowKernel
	WindowStride
	WindowPadding
	WindowDilation
)

// These parameters follow those of the window.
const (
	PoolFunction         = 8
	WinogradFirstTile    = 8
	WinogradMatrixStride = 9
)

// NormEpsilon is the parameter of RMSNorm, LayerNorm, BatchNorm and their gradients.
const NormEpsilon = 0

// These are the parameters of Unary and UnaryBack.
const (
	UnaryFunction = iota
	UnaryP
	UnaryQ
)

// These are the parameters of Binary. An operand has four strides, along M, N, K and L.
const (
	BinaryFunction = 0
	BinaryStridesA = 1
	BinaryStridesB = 5

	BinaryLastStrideA = BinaryStridesA + 3 // along L
	BinaryLastStrideB = BinaryStridesB + 3
)

// These are the parameters of the attention kernels. Each kernel has only the first few.
const (
	AttentionPosition = iota // of the first token
	AttentionRows            // of the KV cache that are in use
	AttentionScale
	AttentionWindow
	AttentionSoftCap
	AttentionPages
	AttentionSinkIndex
)

// These are the parameters of Sample and Random. The seed and the counter have two words each, the low one first.
const (
	RNGSeed            = 0
	RNGSeedHigh        = 1
	RNGCounter         = 2
	RNGCounterHigh     = 3
	SampleTemperature  = 4
	SampleTopP         = 5
	RandomDistribution = 4
)

// These are the parameters of SDPA and SDPABack. They follow the seed and the counter of Random.
const (
	SDPASequences = iota + 4
	SDPARows
	SDPAScale
	SDPADropout
	SDPAFirstTile
	SDPATiles
)

// These are the parameters of Copy.
const (
	CopyLeadA = iota
	CopyLeadDst
)

// These are the parameters of SGD.
const (
	SGDRate = iota
	SGDMomentum
	SGDDecay
)

// These are the parameters of AdamW.
const (
	AdamWRate = iota
	AdamWBeta1
	AdamWBeta2
	AdamWEpsilon
	AdamWDecay
	AdamWCorrection1
	AdamWCorrection2
)

// Each of these is the only parameter of its kernel.
const (
	CrossEntropyScale    = 0 // of CrossEntropyBack
	RoPEPosition         = 0
	KVRow                = 0 // of KVAppend and KVPack
	ReduceFunction       = 0
	FillBits             = 0
	TransposePermutation = 0
	ClipNormLimit        = 0
	DeltaRuleBetaIndex   = 0
)
