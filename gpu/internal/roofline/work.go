package roofline

import (
	"math"
	"strings"

	"idlemesh/gpu/internal/simt"
	"idlemesh/gpu/kernel"
)

// A work is what a launch asks of a GPU. Two other operations count as one of the products, which are multiply-adds.
type work struct{ products, bytes float64 }

func (w work) plus(v work) work { return work{w.products + v.products, w.bytes + v.bytes} }

// command returns the command of a call. Its operands have types, but no locations.
func (c Call) command() kernel.Command {
	cmd := kernel.Command{
		Op: kernel.Op(c.Op), Flags: uint16(c.Flags), M: c.M, N: c.N, K: c.K, L: c.L, Params: c.Params,
	}
	types := [...]uint32{c.Dst, c.A, c.B, c.C}
	for i, o := range [...]*kernel.Operand{&cmd.Dst, &cmd.A, &cmd.B, &cmd.C} {
		if c.HasOperand[i] {
			*o = kernel.Operand{Buffer: kernel.Buffer(i + 1), Type: kernel.DType(types[i])}
		}
	}
	return cmd
}

// workOf returns the work of a call. Most kernels are the only one of their command, and have its metered cost. If a
// command has several that the functions below do not tell apart, the first has that cost.
func workOf(name string, c Call, groups uint64, continues bool) work {
	name = simt.PortableName(name)
	if w, ok := matmulWork(name, c, groups); ok {
		return w
	}
	if w, ok := attentionWork(name, c); ok {
		return w
	}
	if w, ok := sdpaWork(name, c); ok {
		return w
	}
	cmd := c.command()
	cost := new(kernel.Checker).Cost(&cmd)
	switch {
	case name == "norm_back_weights":
		elements := float64(c.Q[1]) * float64(c.N)
		return work{2 * elements, 2 * 4 * elements}
	case strings.HasSuffix(name, "_rotate"):
		const ofElement = 24 // instructions, as in rotate_floats
		cost.FLOP += 2 * ofElement * kernel.RotatedBlock * uint64(c.Q[0]) * uint64(c.Q[1])
	case continues:
		return work{}
	}
	return work{float64(cost.FLOP) / 2, float64(cost.Bytes)}
}

// elementBytes returns the mean size of an element of the given type, which is a float or a GGUF weight.
func elementBytes(t uint32) float64 {
	if f := kernel.DType(t).Format(); f.Elements > 0 {
		return float64(f.Bytes) / float64(f.Elements)
	}
	return 4
}

// matmulWork covers the tiled matmuls and the kernels that quantize their operands. See package simt for Q.
func matmulWork(name string, c Call, groups uint64) (work, bool) {
	n, k, q := float64(c.N), float64(c.K), c.Q
	// A tile takes as long at an edge as elsewhere, and the launch as long as the SM with the most tiles.
	inTiles := func(side float64) float64 { return math.Ceil(float64(groups)/SMs) * SMs * side * side * k }
	result := func(rows, columns uint32, isRead bool) float64 {
		if isRead {
			return 2 * 4 * float64(rows) * float64(columns)
		}
		return 4 * float64(rows) * float64(columns)
	}
	sides := map[string]float64{
		"gemm": 64, "gemm_tiled": 128, "gemm_mma_f16": 128, "gemm_thin": 16, "gemm_gguf_back": 128, "gemm_rotated": 64,
		"mma_rotated": 128,
	}
	switch name {
	case "gemm", "gemm_tiled", "gemm_mma_f16", "gemm_thin", "gemm_gguf_back":
		isRead := c.Params[kernel.GemmBeta] != 0 || name == "gemm_gguf_back" && c.Flags&kernel.Accumulate != 0
		batch := float64(max(c.L, 1))
		a, b := float64(c.M)*k*elementBytes(c.A), n*k*elementBytes(c.B)
		if c.Params[kernel.GemmBatchA] != 0 {
			a *= batch
		}
		if c.Params[kernel.GemmBatchB] != 0 {
			b *= batch
		}
		return work{inTiles(sides[name]), a + b + batch*result(c.M, c.N, isRead)}, true
	case "gemm_rotated", "mma_rotated":
		return work{inTiles(sides[name]), result(q[1], q[3], c.Flags&kernel.AddTo != 0)}, true
	case "rotate_floats", "rotate_weights":
		elements, dtype := float64(q[1])*k, c.B
		if isA := q[2] == 0; isA {
			dtype = c.A
		}
		return work{elements, elements * elementBytes(dtype)}, true
	case "gemm_gguf_quantize":
		return work{2 * float64(q[1]) * k, 4 * float64(q[1]) * k}, true
	case "mma_prefill":
		const height, width = 64, 128
		padded := math.Ceil(float64(q[1])/height) * height * math.Ceil(n/width) * width
		isRead := c.Params[kernel.QuantizedGemmBeta] != 0
		return work{padded * k, n*k*elementBytes(c.B) + result(q[1], c.N, isRead)}, true
	}
	return work{}, false
}

// attentionWork covers the stages of the tiled attention kernels, each of which has a part of a command.
func attentionWork(name string, c Call) (work, bool) {
	cmd, k, q := c.command(), float64(c.K), c.Q
	const softmaxProducts = kernel.ExpFLOP / 2
	switch name {
	case "attention_tiled", "attention_tiled_softmax", "attention_tiled_values", "attention_tiled_result":
		bundles := math.Ceil(float64(c.M)/float64(q[2])) * float64(c.N/q[3])
		share := float64(q[1]) / bundles
		scores := share * float64(c.N) * seenRows(&cmd, 0, c.M)
		queries := share * 4 * float64(c.M) * float64(c.N) * k
		keys := share * 4 * float64(q[4]) * float64(c.L) * k
		return map[string]work{
			"attention_tiled": {scores * k, queries + keys}, "attention_tiled_softmax": {scores * softmaxProducts, 0},
			"attention_tiled_values": {scores * k, keys}, "attention_tiled_result": {0, queries},
		}[name], true
	case "attention_wide_scores", "attention_wide_softmax", "attention_wide",
		"attention_back_scores", "attention_back_softmax", "attention_back_tiled":
		heads := float64(q[1])
		scores := heads * seenRows(&cmd, q[2], q[3])
		queries := 4 * heads * float64(q[3]) * k
		keys := 4 * math.Ceil(heads/float64(c.N/c.L)) * float64(q[4]) * k
		return map[string]work{
			"attention_wide_scores":  {scores * k, queries + keys},
			"attention_wide_softmax": {scores * softmaxProducts, 0},
			"attention_wide":         {scores * k, queries + keys},
			"attention_back_scores":  {2 * scores * k, 2*queries + 2*keys},
			"attention_back_softmax": {scores * softmaxProducts, 0},
			"attention_back_tiled":   {3 * scores * k, 3*queries + 3*keys},
		}[name], true
	}
	return work{}, false
}

// seenRows returns the number of scores that one head has for some tokens of an attention command.
func seenRows(c *kernel.Command, first, tokens uint32) (all float64) {
	for token := first; token < first+tokens; token++ {
		rows := c.Params[kernel.AttentionRows]
		if c.Flags&kernel.Causal != 0 {
			rows = c.Params[kernel.AttentionPosition] + token + 1
		}
		if window := c.Params[kernel.AttentionWindow]; window != 0 {
			rows = min(rows, window)
		}
		all += float64(rows)
	}
	return all
}
