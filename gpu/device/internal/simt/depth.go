package simt

import (
	"cmp"
	"fmt"

	"idlemesh/gpu/kernel"
)

// A depth estimates the steps of a launch's slowest thread, for the worst input. See maxSteps for the unit.
type depth struct {
	fixed  uint64 // steps that every launch repeats
	sliced uint64 // steps in the loops that kernels/slices.cl can cut, added over all passes
	passes uint64 // must be at least the number of calls of begin_pass that a thread makes
}

// maxSelected must match MAX_SELECTED in kernels/sampling.cl.
const maxSelected = 2048

// setupSteps covers the work before and after a loop, such as finding a thread's elements and storing its results.
const setupSteps = 16

// unsliced returns the depth of a kernel whose loops have the given number of steps, and cannot be cut.
func unsliced(steps uint64) depth { return depth{fixed: setupSteps + steps} }

// inPasses returns the depth of a kernel with some passes that can be cut. The steps are their total.
func inPasses(passes, steps uint64) depth {
	return depth{fixed: setupSteps * passes, sliced: steps, passes: passes}
}

// depthOf returns the depth of the named kernel for the current command and the extra arguments of the next launch.
// Each category of kernels has a function, which reports false for the kernels of the others.
func (p *Plan) depthOf(name string) depth {
	categories := [...]func(*Plan, string) (depth, bool){
		(*Plan).elementDepth, (*Plan).matmulDepth, (*Plan).rowDepth, (*Plan).attentionDepth, (*Plan).imageDepth,
		(*Plan).samplingDepth, (*Plan).sdpaDepth, (*Plan).arrayDepth,
	}
	for _, estimate := range categories {
		if d, ok := estimate(p, name); ok {
			return d
		}
	}
	if family := PortableName(name); family != name { // This comes last because most names have no variant to cut off.
		return p.depthOf(family)
	}
	p.Err = cmp.Or(p.Err, fmt.Errorf("kernel %s has no estimate of its length", name))
	return depth{}
}

// elementDepth covers the kernels in which a thread computes a few elements without the help of its work-group.
func (p *Plan) elementDepth(name string) (depth, bool) {
	c := &p.c
	m, n, k := uint64(c.M), uint64(c.N), uint64(c.K)
	switch name {
	case "pairwise", "fill", "copy", "cast", "swiglu", "swiglu_back", "batchnorm", "clip_norm", "sgd", "adamw", "get_rows",
		"kv_append":
		return depth{fixed: 4}, true
	case "unary", "unary_back", "binary", "transpose", "im2col", "rotary":
		return depth{fixed: 8}, true
	case "rope", "kv_pack", "random", "winograd_input", "winograd_output", "gemm_gguf_quantize":
		return unsliced(0), true
	case "quantize":
		return unsliced(kernel.Block), true
	case "expression":
		flopPerElement := p.checker.Cost(c).FLOP / (m * n * k * uint64(c.L))
		return depth{fixed: 4 + flopPerElement/4 + kernel.MaxProgram/8}, true
	case expressionQuads:
		ofOne, _ := p.elementDepth("expression")
		return depth{fixed: 4 * ofOne.fixed}, true
	case "causal_conv":
		return unsliced(k * k / 2), true
	case "delta_rule":
		return unsliced((m + 1) * k / 4), true
	case "group_by":
		return unsliced(m * n / 4), true
	case "get_rows_back":
		return inPasses(1, 2*m), true
	}
	return depth{}, false
}

// matmulDepth covers the matmuls, whose length is mostly that of the sum over k.
func (p *Plan) matmulDepth(name string) (depth, bool) {
	q, size, k := &p.next.Args.Q, uint64(p.GroupSize), uint64(p.c.K)
	switch name {
	case "gemm":
		if isSingleSum := q[0] == 0; isSingleSum {
			return unsliced(k / 2), true
		}
		return inPasses(1, k/2), true
	case "gemm_few":
		columns := uint64(q[0])
		chains := size / columns
		rounds := ceilDiv(k, chains*chainLength)
		return inPasses(1, rounds*(min(k, chainLength)+chains/8)), true
	case gemmShallow:
		return unsliced(min(uint64(p.c.M), shallowRows) / 2), true
	case "gemm_tiled", gemmPipelined:
		return unsliced(k), true
	case gemmThin:
		return unsliced(ceilDiv(k, thinChains*chainLength) * (chainLength/2 + thinChains)), true
	case "pack_floats", "pack_weights":
		return unsliced(kernel.RotatedBlock / 2), true
	case "balance_terms":
		return unsliced(kernel.BalanceColumns/balanceLanes + balanceLanes), true
	case "drop_coarse":
		return unsliced(ceilDiv(k, kernel.RotatedBlock) * 4), true
	case "list_coarse":
		return unsliced(size/8 + 2*ceilDiv(uint64(max(q[1], q[3])), size)), true
	case "gemm_coarse":
		return unsliced(setupSteps + k), true
	case "gemm_rotated", mmaRotated, mmaI8, mmaAffine:
		return unsliced(setupSteps + k/4), true
	case "gemm_half", mmaHalf:
		return unsliced(setupSteps + k/2), true
	case "gemm_gguf_back":
		return inPasses(1, k), true
	case "gemm_experts_sort":
		rows := uint64(q[2])
		return unsliced(rows / 4), true
	case "gemm_experts":
		const search = 16 // steps in which a work-group finds its rows
		if hasSingleSum(&p.c) {
			return unsliced(search + k), true
		}
		return depth{fixed: setupSteps + search, sliced: k, passes: 1}, true
	case "gemm_blocks":
		return inPasses(1, k/kernel.Block), true
	case "gemm_i8":
		return unsliced(2 * k / size), true
	case "gemm_gguf_lanes", "gemv_lanes":
		return unsliced(k / 16), true
	case "gemm_gguf_chain":
		return unsliced(ceilDiv(k, 1024) * 8 * p.runs(4)), true
	case "gemm_gguf_tiled", "mma_prefill", "gemm_affine":
		return unsliced(k / 3), true
	case "gemv":
		return unsliced(k / 128), true
	case "mma_batch":
		return unsliced(ceilDiv(k, 256) * 4 * p.runs(16)), true
	}
	return depth{}, false
}

// rowDepth covers the norms and the reductions, in which a work-group makes a few passes over a row.
func (p *Plan) rowDepth(name string) (depth, bool) {
	q, n := &p.next.Args.Q, uint64(p.c.N)
	switch name {
	case "reduce_row", "argmax":
		return inPasses(1, p.rowSteps(n)), true
	case "rmsnorm", "xent":
		return inPasses(2, 2*p.rowSteps(n)), true
	case "layernorm", "softmax", "xent_back":
		return inPasses(3, 3*p.rowSteps(n)), true
	case "norm_back":
		return inPasses(4, 4*p.rowSteps(n)), true
	case "softmax_back":
		return inPasses(2, n/16+p.rowSteps(n)), true
	case "norm_back_weights":
		rows := uint64(q[1])
		return unsliced(rows), true
	case "reduce":
		columns, threads, elements := uint64(q[0]), uint64(q[2]), uint64(q[3])
		steps := elements / (threads / columns)
		if f := p.c.Params[kernel.ReduceFunction]; f == kernel.ReduceMax || f == kernel.ReduceMin {
			return unsliced(steps + elements), true // One thread may search for the first zero.
		}
		return inPasses(1, steps), true
	case "reduce_pieces":
		pieces := uint64(q[1])
		return unsliced(2 * pieces), true
	}
	return depth{}, false
}

// attentionDepth covers attention and its gradient, whose length depends on the rows that a token sees.
func (p *Plan) attentionDepth(name string) (depth, bool) {
	c, q, size := &p.c, &p.next.Args.Q, uint64(p.GroupSize)
	m, n, k := uint64(c.M), uint64(c.N), uint64(c.K)
	switch name {
	case "attention":
		rows, columns := visibleRows(c), uint64(q[0])
		chains := size / columns
		rounds := ceilDiv(k, columns) * ceilDiv(rows, chains*chainLength)
		values := rounds * (min(rows, chainLength) + chains/8 + 4)
		return inPasses(5, p.scoreSteps(rows)+3*p.rowSteps(rows)+values), true
	case "attention_back":
		rows := visibleRows(c)
		steps := 2*p.scoreSteps(rows) + 4*p.rowSteps(rows) + rows/16 + ceilDiv(k, size)*(rows+1)
		return depth{fixed: 32, sliced: steps, passes: 8}, true
	case "attention_back_cache":
		pairs := min(uint64(q[2]), m*n/uint64(c.L))
		return unsliced(pairs + pairs/m), true
	case "attention_wide_scores", "attention_back_scores":
		return unsliced(k / 2), true
	case "attention_wide_softmax", "attention_back_softmax":
		return unsliced(4*p.rowSteps(visibleRows(c)) + visibleRows(c)/16), true
	case attentionWide:
		return unsliced(visibleRows(c) / 2), true
	case attentionBackTiled:
		heads := min(maxTiledPairs, n/uint64(c.L))
		terms := max(visibleRows(c), min(maxTiledPairs, heads*m))
		return unsliced(terms/2 + 2*heads), true
	case attentionTiled:
		return unsliced(k / 16), true
	case "attention_tiled_softmax":
		return unsliced(3 * p.rowSteps(visibleRows(c))), true
	case "attention_tiled_values":
		return unsliced(min(visibleRows(c), chainLength) / 4), true
	case "attention_tiled_result":
		chains := uint64(q[5])
		return unsliced(chains), true
	case "attention_packed":
		return unsliced((k/2 + 48) * LargeGroup / size), true
	case "attention_packed_merge":
		chunks := uint64(q[1])
		return unsliced(chunks * (1 + ceilDiv(k, size))), true
	}
	return depth{}, false
}

// imageDepth covers the kernels that slide a window over images.
func (p *Plan) imageDepth(name string) (depth, bool) {
	c := &p.c
	groups := uint64(max(c.L, 1))
	switch name {
	case "conv2d", "conv2d_wide":
		w := c.Window()
		taps := uint64(w.Kernel[0]) * uint64(w.Kernel[1])
		return inPasses(1, uint64(c.K)/groups*taps), true
	case "pool2d":
		w := c.Window()
		taps := uint64(min(w.Kernel[0], w.High)) * uint64(min(w.Kernel[1], w.Wide))
		return depth{fixed: 8, sliced: taps, passes: 1}, true
	case "conv2d_back_data", "col2im":
		w := c.Window()
		taps := uint64(min(w.Kernel[0], w.OutHigh)) * uint64(min(w.Kernel[1], w.OutWide)) // Only these touch one input.
		return inPasses(1, 2*uint64(max(c.N, 1))/groups*taps), true
	case "conv2d_back_filter":
		w := c.Window()
		termsPerLaunch, terms := uint64(p.next.Args.Q[1]), uint64(c.M)*uint64(w.OutHigh)*uint64(w.OutWide)
		return unsliced(min(termsPerLaunch, terms)), true
	}
	return depth{}, false
}

// samplingDepth covers the kernels that sort a row or sample from it.
func (p *Plan) samplingDepth(name string) (depth, bool) {
	c, logLen := &p.c, uint64(p.next.Args.Q[1])
	switch name {
	case "ranks", "sort_far", "topk":
		return depth{fixed: 4}, true
	case "sort_near":
		return unsliced(32), true
	case "sample_select":
		row := p.rowSteps(uint64(c.N))
		if logLen == 0 || c.N > maxSelected*p.GroupSize {
			return unsliced(row), true
		}
		const selections, digits = 3, 8
		return unsliced(2*row + selections*digits*(row+64)), true
	case "sample":
		if logLen == 0 {
			return depth{fixed: 4}, true
		}
		// If rounding could decide, one thread adds the weights twice for each of two searches, about four in a step.
		sort := logLen * (logLen + 1) / 2 * (1 + 1<<logLen/2/uint64(p.GroupSize))
		return depth{fixed: 256 + 4*p.rowSteps(uint64(c.N)), sliced: sort + uint64(cmp.Or(c.K, c.N)), passes: 5}, true
	}
	return depth{}, false
}

// rowSteps returns the steps of one pass of a work-group over n elements.
func (p *Plan) rowSteps(n uint64) uint64 { return 2 * ceilDiv(n, uint64(p.GroupSize)) }

// scoreSteps returns the steps in which a work-group multiplies a query by the given number of keys.
func (p *Plan) scoreSteps(rows uint64) uint64 {
	return ceilDiv(rows, uint64(p.GroupSize)) * 4 * ceilDiv(uint64(p.c.K), 16)
}

// runs returns how many different matrices can multiply a tile with the given number of rows.
func (p *Plan) runs(rows uint32) uint64 {
	if p.c.Op != kernel.GemmGrouped {
		return 1
	}
	return uint64(min(rows, p.c.M))
}
