package main

import (
	"slices"

	"idlemesh/gpu/kernel"
)

// A signature names the builder of one row of kernel.Specs, and its fields.
type signature struct {
	*kernel.Spec
	builder string
	fields  []field
}

func define(op kernel.Op, builder string, fields ...field) signature {
	return signature{kernel.Find(op), builder, fields}
}

// with appends a group of fields that several kernels share.
func (s signature) with(fields ...field) signature {
	s.fields = slices.Concat(s.fields, fields)
	return s
}

// signatures returns the signature of every kernel, in the order of kernel.Specs.
func signatures() []signature {
	all := slices.Concat(matmuls(), convolutions(), norms(), elementwise(), attentions(), sequences(), selections(),
		memory(), optimizers())
	slices.SortFunc(all, func(a, b signature) int { return int(a.Op) - int(b.Op) })
	return all
}

// These fields occur in several families of kernels.
var (
	dst        = operand("Dst", "Dst")
	x          = operand("A", "X")
	a          = operand("A", "A")
	b          = operand("B", "B")
	bias       = operand("C", "Bias").about("optional")
	rows       = size("M", "Rows")
	cols       = size("N", "Cols")
	tokens     = size("M", "Tokens")
	heads      = size("N", "Heads")
	headDim    = size("K", "HeadDim")
	kvHeads    = size("L", "KVHeads")
	activation = oneOf("Flags", "Activation", "Activation", "SiLU").about("optional")
	seed       = wide(kernel.RNGSeed, "Seed")
	counter    = wide(kernel.RNGCounter, "Counter")
)

func gradOut(slot string) field { return operand(slot, "GradOut").about("the gradient of the output") }

func lead(index int, name string) field {
	return integer(index, name, 96+32*index).about("the leading dimension in elements; 0 means dense")
}

func matmuls() []signature {
	m := size("M", "M").about("the rows of the result")
	n := size("N", "N").about("the columns of the result")
	k := size("K", "K").about("the length of each sum")
	transB := flag(kernel.TransB, "TransB").about("B is stored N×K")
	strided := []field{
		dst, a, b, bias, m, n, k, flag(kernel.TransA, "TransA").about("A is stored K×M"), transB,
		lead(kernel.GemmLeadA, "LeadA"), lead(kernel.GemmLeadB, "LeadB"), lead(kernel.GemmLeadDst, "LeadDst"),
	}
	batch := slices.Concat([]field{size("L", "Batch").about("0 means 1")},
		batchStride(kernel.GemmBatchA, "A", "M", "K"), batchStride(kernel.GemmBatchB, "B", "K", "N"))
	gemm := slices.Concat(strided, batch, []field{
		integer(kernel.GemmBatchDst, "BatchStrideDst", 5000).about("in elements; 0 means dense"),
		float(kernel.GemmAlpha, "Alpha").about("0 means 1"), float(kernel.GemmBeta, "Beta"), activation,
	})
	linear := []field{bias, m, n, k, float(kernel.QuantizedGemmBeta, "Beta"), activation}
	weights := operand("B", "Weights")
	gguf := weights.tested(kernel.Q40).about("the operand's type gives the format")
	experts := []field{dst, x, operand("C", "Indices").of(kernel.I32), m, n, k, size("L", "Experts")}
	return []signature{
		define(kernel.Gemm, "Gemm", gemm...),
		define(kernel.GemmFast, "GemmFast", gemm...),
		define(kernel.GemmF16, "GemmF16", gemm...),
		define(kernel.GemmRotated, "GemmRotated", strided...).with(flag(kernel.AddTo, "Accumulate")),
		define(kernel.GemmHalf, "GemmHalf", strided...).with(flag(kernel.AddTo, "Accumulate")),
		define(kernel.GemmQ8, "GemmQ8", dst, x.of(kernel.Q8), weights.of(kernel.Q8)).with(linear...),
		define(kernel.GemmQ4, "GemmQ4", dst, x.of(kernel.Q8), weights.of(kernel.Q4)).with(linear...),
		define(kernel.GemmI8, "GemmI8", dst.of(kernel.I32), a.of(kernel.I8), b.of(kernel.I8), m, n, k),
		define(kernel.Quantize, "Quantize", dst.of(kernel.Q8).about("Q8, unless its type is Q4"), x, rows, cols),
		define(kernel.GemmGGUF, "GemmGGUF", dst, x, gguf).with(linear...).
			with(oneOf("Flags", "Order", "SumOrder", "Chain").about("by default it depends on M")),
		define(kernel.GemmGGUFBack, "GemmGGUFBack", dst, gradOut("A"), gguf, m, n, k,
			lead(kernel.GemmLeadA, "LeadGradOut"), flag(kernel.Accumulate, "Accumulate")),
		define(kernel.GemmAffine, "GemmAffine", dst, x, weights.of(kernel.I8), operand("C", "Quantization"), m, n, k),
		define(kernel.GemmGrouped, "GemmGrouped", experts...).with(gguf),
		define(kernel.GemmExperts, "GemmExperts", experts...).with(gguf.tested(kernel.F16), transB),
	}
}

func convolutions() []signature {
	images := size("M", "Images")
	channels := size("K", "Channels")
	weights := operand("B", "Weights")
	plane := []field{
		integer(kernel.WindowHeight, "Height", 20), integer(kernel.WindowWidth, "Width", 30),
		integer(kernel.WindowOutHeight, "OutHeight", 5), integer(kernel.WindowOutWidth, "OutWidth", 6),
		pair(kernel.WindowPadding, "Padding", 1, 2).about("top and left"),
	}
	window := slices.Concat(plane, []field{
		pair(kernel.WindowKernel, "Kernel", 3, 4), pair(kernel.WindowStride, "Stride", 2, 3),
		pair(kernel.WindowDilation, "Dilation", 2, 1).about("height and width; 0 means 1"),
	})
	conv := append([]field{images, channels, size("N", "Filters"), size("L", "Groups").about("0 means 1")}, window...)
	const square = 1<<16 | 1
	winograd := slices.Concat(plane, []field{
		images, size("N", "Channels"), size("L", "Tiles"), integer(kernel.WinogradFirstTile, "FirstTile", 1),
		integer(kernel.WinogradMatrixStride, "MatrixStride", 200).about("in elements, at least N·L"),
		fixed(kernel.WindowKernel, 3*square), fixed(kernel.WindowStride, square), fixed(kernel.WindowDilation, square),
	})
	return []signature{
		define(kernel.Conv2D, "Conv2D", dst, x, weights, bias).with(conv...).with(activation),
		define(kernel.Conv2DBackData, "Conv2DBackData", dst, gradOut("A"), weights).with(conv...),
		define(kernel.Conv2DBackFilter, "Conv2DBackFilter", dst, x, gradOut("B")).with(conv...),
		define(kernel.WinogradInput, "WinogradInput", dst, x).with(winograd...),
		define(kernel.WinogradOutput, "WinogradOutput", dst, x, bias, flag(kernel.FlagReLU, "ReLU")).with(winograd...),
		define(kernel.Im2col, "Im2col", dst, x, images, channels).with(window...),
		define(kernel.Col2im, "Col2im", dst, gradOut("A"), images, channels).with(window...),
		define(kernel.Pool2D, "Pool2D", dst, x, size("M", "Planes").about("images times channels"),
			oneOf(param(kernel.PoolFunction), "Func", "PoolFunc", "MeanPadded")).with(window...),
	}
}

func norms() []signature {
	weight := operand("B", "Weight").about("optional")
	eps := float(kernel.NormEpsilon, "Eps")
	back := []field{dst, x, weight, gradOut("C"), rows, cols, eps}
	loss := []field{dst, operand("A", "Logits"), operand("B", "Labels").of(kernel.I32), rows, size("N", "Classes")}
	return []signature{
		define(kernel.RMSNorm, "RMSNorm", dst, x, weight, rows, cols, eps),
		define(kernel.LayerNorm, "LayerNorm", dst, x, weight, bias, rows, cols, eps),
		define(kernel.BatchNorm, "BatchNorm", dst, x, operand("B", "Stats").about("scale, bias, mean and variance"),
			size("M", "Images"), size("N", "Channels"), size("K", "Pixels"), eps),
		define(kernel.RMSNormBack, "RMSNormBack", back...),
		define(kernel.RMSNormBackData, "RMSNormBackData", back...),
		define(kernel.LayerNormBack, "LayerNormBack", back...),
		define(kernel.Softmax, "Softmax", dst, x, rows, cols),
		define(kernel.LogSoftmax, "LogSoftmax", dst, x, rows, cols),
		define(kernel.SoftmaxBack, "SoftmaxBack", dst, operand("A", "Output"), gradOut("B"), rows, cols),
		define(kernel.CrossEntropy, "CrossEntropy", loss...),
		define(kernel.CrossEntropyBack, "CrossEntropyBack", loss...).
			with(float(kernel.CrossEntropyScale, "Scale").about("0 means 1")),
	}
}

func elementwise() []signature {
	byRow := flag(kernel.ByRow, "ByRow").about("B is one row")
	unary := []field{
		rows, cols, oneOf(param(kernel.UnaryFunction), "Func", "UnaryFunc", "LeakyReLU"),
		float(kernel.UnaryP, "P").about("the function's first parameter"),
		float(kernel.UnaryQ, "Q").about("the function's second parameter"),
	}
	gate, up := operand("A", "Gate"), operand("B", "Up")
	return []signature{
		define(kernel.Add, "Add", dst, a, b, rows, cols, byRow),
		define(kernel.Mul, "Mul", dst, a, b, rows, cols, byRow),
		define(kernel.Unary, "Unary", dst, x).with(unary...),
		define(kernel.UnaryBack, "UnaryBack", dst, x, gradOut("B")).with(unary...),
		define(kernel.Binary, "Binary", dst, a, b, shape(),
			oneOf(param(kernel.BinaryFunction), "Func", "BinaryFunc", "Max")).
			with(strides(kernel.BinaryStridesA, "A")...).with(strides(kernel.BinaryStridesB, "B")...),
		define(kernel.Expression, "Expression", dst, a, b, operand("C", "C"), shape(),
			scalar("Params", "Expr", "Expr", member("Expr"), "formula"),
			broadcast(0, "BroadcastA"), broadcast(1, "BroadcastB"), broadcast(2, "BroadcastC")),
		define(kernel.SwiGLU, "SwiGLU", dst, gate, up, rows, cols),
		define(kernel.SwiGLUBack, "SwiGLUBack", dst, gate, up, gradOut("C"), rows, cols),
	}
}

func attentions() []signature {
	queries := operand("A", "Queries")
	sizes := []field{tokens, heads, headDim, kvHeads, flag(kernel.Causal, "Causal")}
	basic := slices.Concat(sizes, []field{
		integer(kernel.AttentionPosition, "Position", 4).about("of the first token, if causal"),
		integer(kernel.AttentionRows, "CacheRows", 17).about("the rows in use"),
		float(kernel.AttentionScale, "Scale").about("0 means 1/sqrt(K)"),
	})
	full := slices.Concat(basic, []field{
		integer(kernel.AttentionWindow, "Window", 8).about("0 means all rows"),
		float(kernel.AttentionSoftCap, "SoftCap").about("0 means none"),
	})
	keys, values := operand("B", "Keys"), operand("C", "Values")
	pages := operand("B", "Pages")
	table := operand("C", "PageTable").of(kernel.I32)
	count := integer(kernel.AttentionPages, "PageCount", 5)
	anyCache := []field{
		dst, queries, keys.about("or the pages of a paged cache"),
		values.through("pageTableType", member("PageCount")).about("or the page table of a paged cache"),
		count.about("0 unless the cache is paged"),
	}
	sdpa := slices.Concat([]field{dst, queries, operand("B", "KV").about("the keys, the values and any mask")}, sizes,
		[]field{
			integer(kernel.SDPASequences, "Sequences", 4), integer(kernel.SDPARows, "KVRows", 17),
			float(kernel.SDPAScale, "Scale").through("scaleBits", member("HeadDim")).about("0 means 1/sqrt(K)"),
			float(kernel.SDPADropout, "Dropout"), seed, counter,
			integer(kernel.SDPAFirstTile, "FirstTile", 1),
			integer(kernel.SDPATiles, "Tiles", 7).about("there are sequences·heads·ceil(tokens/128) in all"),
			flag(kernel.Masked, "Masked"), flag(kernel.MaskBySequence, "MaskBySequence"),
			flag(kernel.MaskByHead, "MaskByHead"), flag(kernel.MaskByToken, "MaskByToken"),
			flag(kernel.HalfScores, "HalfScores"),
		})
	return []signature{
		define(kernel.Attention, "Attention", dst, queries, keys, values).with(full...),
		define(kernel.AttentionBack, "AttentionBack", dst, operand("A", "QKV"), gradOut("B")).with(basic...),
		define(kernel.AttentionPaged, "AttentionPaged", dst, queries, pages, table, count).with(full...),
		define(kernel.AttentionPacked, "AttentionPacked", dst, queries,
			pages.tested(kernel.Q80).about("the operand's type must be F16 or Q8_0"), table, count).with(full...),
		define(kernel.AttentionF16, "AttentionF16", anyCache...).with(full...),
		define(kernel.AttentionSinks, "AttentionSinks", anyCache...).with(full...).
			with(integer(kernel.AttentionSinkIndex, "SinkIndex", 7000).about("where the sinks start in A")),
		define(kernel.SDPA, "SDPA", sdpa...),
		define(kernel.SDPABack, "SDPABack", sdpa...).with(gradOut("C")),
	}
}

// sequences returns the signatures of the kernels for token sequences other than attention: embedding lookups, RoPE,
// writes to the KV cache, and recurrent layers.
func sequences() []signature {
	lookup := []field{operand("B", "Indices").of(kernel.I32), rows, cols, size("K", "TableRows")}
	appended := []field{operand("A", "Keys"), operand("B", "Values"), tokens, integer(kernel.KVRow, "FirstRow", 4)}
	state := operand("C", "State")
	return []signature{
		define(kernel.GetRows, "GetRows", dst, operand("A", "Table")).with(lookup...),
		define(kernel.GetRowsBack, "GetRowsBack", dst, gradOut("A")).with(lookup...),
		define(kernel.RoPE, "RoPE", dst, x, operand("B", "Frequencies"), tokens, heads, headDim,
			size("L", "RotaryDim").about("0 means the whole head"), integer(kernel.RoPEPosition, "Position", 4),
			flag(kernel.Halves, "Halves").about("pairs are (i, i+L/2)"), flag(kernel.Back, "Inverse")),
		define(kernel.Rotary, "Rotary", dst, x, operand("B", "CosSin"), size("M", "Sequences"), size("N", "Tokens"),
			size("K", "Heads"), size("L", "HeadDim")),
		define(kernel.KVAppend, "KVAppend", operand("Dst", "KeyCache"), operand("C", "ValueCache")).with(appended...).
			with(cols, size("K", "CacheRows")),
		define(kernel.KVPack, "KVPack",
			operand("Dst", "Page").tested(kernel.F16).about("the operand's type must be F16 or Q8_0")).
			with(appended...).with(headDim, kvHeads),
		define(kernel.CausalConv, "CausalConv", dst, x, operand("B", "Weights"), state, tokens, size("N", "Channels"),
			size("K", "Taps").tested(4)),
		define(kernel.DeltaRule, "DeltaRule", dst, operand("A", "QKV"), operand("B", "Decays"), state, tokens, heads,
			headDim, size("L", "KeyHeads"),
			integer(kernel.DeltaRuleBetaIndex, "BetaIndex", 200).through("betaIndex", member("Tokens"), member("Heads")).
				about("where the betas start in B; 0 means after the decays")),
	}
}

// selections returns the signatures of the kernels that select, sample, reduce or sort elements.
func selections() []signature {
	indices := dst.of(kernel.I32)
	return []signature{
		define(kernel.ArgMax, "ArgMax", indices, x, rows, cols),
		define(kernel.TopK, "TopK", dst, operand("C", "Indices").of(kernel.I32), x, rows, cols, size("K", "K")),
		define(kernel.Sample, "Sample", indices, operand("A", "Logits"), rows, cols,
			float(kernel.SampleTemperature, "Temperature").about("0 gives the argmax"), size("K", "TopK").about("0 is off"),
			float(kernel.SampleTopP, "TopP").about("0 is off"), seed, counter),
		define(kernel.Reduce, "Reduce", dst, x, size("M", "Outer"), size("N", "Length").about("of the reduced axis"),
			size("K", "Inner"), oneOf(param(kernel.ReduceFunction), "Func", "ReduceFunc", "Max")),
		define(kernel.GroupBy, "GroupBy", indices, operand("C", "SortedValues"), operand("A", "Keys").of(kernel.I32),
			operand("B", "Values"), rows, cols),
	}
}

// memory returns the signatures of the kernels that fill, copy or convert a tensor.
func memory() []signature {
	copied := dst.through("typeLike", member("X")).about("gets the type of A")
	value := scalar(param(kernel.FillBits), "Value", "float64", nil, -7.5).through("elementBits", member("Dst"))
	axes := packed(kernel.TransposePermutation, "Axes", "uint32", "packAxes", 2, 0, 3, 1)
	return []signature{
		define(kernel.Fill, "Fill", dst.tested(kernel.I32), rows, cols, value.about("converted to the type of Dst")),
		define(kernel.Copy, "Copy", copied, x.tested(kernel.I32), rows, cols,
			lead(kernel.CopyLeadA, "LeadX"), lead(kernel.CopyLeadDst, "LeadDst")),
		define(kernel.Transpose, "Transpose", copied, x, shape(), axes.about("for each axis of Dst, the axis of A")),
		define(kernel.Cast, "Cast", dst.tested(kernel.BF16).about("the operand's type is the target"), x, rows, cols),
		define(kernel.Random, "Random", dst.through("randomType", member("Distribution")), rows, cols,
			oneOf(param(kernel.RandomDistribution), "Distribution", "Distribution", "Bits"), seed, counter),
	}
}

func optimizers() []signature {
	weights, grad := operand("Dst", "Weights"), operand("A", "Grad")
	return []signature{
		define(kernel.SGD, "SGD", weights, grad, operand("C", "Velocity").about("needed for momentum"), rows, cols,
			float(kernel.SGDRate, "LearningRate"), float(kernel.SGDMomentum, "Momentum"),
			float(kernel.SGDDecay, "WeightDecay")),
		define(kernel.AdamW, "AdamW", weights, grad, operand("C", "Moments"), rows, cols,
			float(kernel.AdamWRate, "LearningRate"), float(kernel.AdamWBeta1, "Beta1"), float(kernel.AdamWBeta2, "Beta2"),
			float(kernel.AdamWEpsilon, "Eps"), float(kernel.AdamWDecay, "WeightDecay"),
			float(kernel.AdamWCorrection1, "Correction1").about("1 - beta1^step"),
			float(kernel.AdamWCorrection2, "Correction2").about("1 - beta2^step")),
		define(kernel.ClipNorm, "ClipNorm", dst, x, operand("B", "SumOfSquares"), rows, cols,
			float(kernel.ClipNormLimit, "MaxNorm")),
	}
}
