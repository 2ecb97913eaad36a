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

// depthOf returns the depth of the named kernel for the current command and the extra arguments of the next launch.
func (p *Plan) depthOf(name string) depth {
	c, q, size := &p.c, &p.next.Args.Q, uint64(p.GroupSize)
	m, n, k := uint64(c.M), uint64(c.N), uint64(c.K)
	fixed := func(steps uint64) depth { return depth{fixed: 16 + steps} }
	passes := func(count, steps uint64) depth { return depth{16 * count, steps, count} }
	switch name {
	case "pairwise", "fill", "copy", "cast", "swiglu", "swiglu_back", "batchnorm", "clip_norm", "sgd", "adamw", "get_rows",
		"kv_append", "gemm_end", "ranks", "sort_far", "topk":
		return depth{fixed: 4}
	case "unary", "unary_back", "binary", "transpose", "im2col":
		return depth{fixed: 8}
	case "rope", "kv_pack", "random", "winograd_input", "winograd_output", "gemm_gguf_quantize":
		return fixed(0)
	case "quantize", "sort_near":
		return fixed(32)
	case "expression":
		return depth{fixed: 4 + p.checker.Cost(c).FLOP/(m*n*k*uint64(c.L))/4 + kernel.MaxProgram/8}
	case "causal_conv":
		return fixed(k * k / 2)
	case "delta_rule":
		return fixed((m + 1) * k / 4)
	case "group_by":
		return fixed(m * n / 4)

	case "gemm":
		if q[0] == 0 {
			return fixed(k / 2)
		}
		return passes(1, k/2)
	case "gemm_few":
		chains := size / uint64(q[0])
		return passes(1, ceilDiv(k, chains*chainLength)*(min(k, chainLength)+chains/8))
	case "gemm_tiled", gemmHalves, CuBLAS:
		return fixed(k)
	case "gemm_gguf_back":
		return passes(1, k)
	case "gemm_experts_sort":
		return fixed(uint64(q[2]) / 4)
	case "gemm_experts":
		const search = 16 // steps in which a work-group finds its rows
		if hasSingleSum(c) {
			return fixed(search + k)
		}
		return depth{fixed: 16 + search, sliced: k, passes: 1}
	case "gemm_blocks":
		return passes(1, k/kernel.Block)
	case "gemm_i8":
		return fixed(2 * k / size)
	case "gemm_gguf_lanes", "gemv_lanes":
		return fixed(k / 16)
	case "gemm_gguf_chain":
		return fixed(ceilDiv(k, 1024) * 8 * p.runs(4))
	case "gemm_gguf_tiled", "mma_prefill", "gemm_affine":
		return fixed(k / 3)
	case "gemv":
		return fixed(k / 128)
	case "mma_batch":
		return fixed(ceilDiv(k, 256) * 4 * p.runs(16))

	case "reduce_row", "argmax":
		return passes(1, p.rowSteps(n))
	case "rmsnorm", "xent":
		return passes(2, 2*p.rowSteps(n))
	case "layernorm", "softmax", "xent_back":
		return passes(3, 3*p.rowSteps(n))
	case "norm_back":
		return passes(4, 4*p.rowSteps(n))
	case "softmax_back":
		return passes(2, n/16+p.rowSteps(n))
	case "norm_back_weights":
		return fixed(uint64(q[1]))
	case "get_rows_back":
		return passes(1, 2*m)
	case "reduce":
		steps := uint64(q[3]) / uint64(q[2]/q[0])
		if f := c.Params[kernel.ReduceFunction]; f == kernel.MaxOf || f == kernel.MinOf {
			// One thread may search for the first zero.
			return fixed(steps + uint64(q[3]))
		}
		return passes(1, steps)
	case "reduce_pieces":
		return fixed(2 * uint64(q[1]))

	case "conv2d", "conv2d_wide", "conv2d_back_data", "conv2d_back_filter", "pool2d", "col2im":
		return p.imageDepth(name)

	case "attention":
		rows, columns := visibleRows(c), uint64(q[0])
		rounds := ceilDiv(k, columns) * ceilDiv(rows, size/columns*chainLength)
		sum := rounds * (min(rows, chainLength) + size/columns/8 + 4)
		return passes(5, p.scoreSteps(rows)+3*p.rowSteps(rows)+sum)
	case "attention_back":
		rows := visibleRows(c)
		return depth{32, 2*p.scoreSteps(rows) + 4*p.rowSteps(rows) + rows/16 + ceilDiv(k, size)*(rows+1), 8}
	case "attention_back_cache":
		pairs := min(uint64(q[2]), m*n/uint64(c.L))
		return fixed(pairs + pairs/m)
	case attentionTiled:
		return fixed(k / 16)
	case "attention_tiled_softmax":
		return fixed(3 * p.rowSteps(visibleRows(c)))
	case "attention_tiled_values":
		return fixed(min(visibleRows(c), chainLength) / 4)
	case "attention_tiled_result":
		return fixed(uint64(q[5]))
	case "attention_flash":
		return fixed(visibleRows(c)/2 + flashQueries)
	case "attention_packed":
		return fixed((k/2 + 48) * LargeGroup / size)
	case "attention_packed_merge":
		return fixed(uint64(q[1]) * (1 + ceilDiv(k, size)))

	case "sample_select", "sample":
		return p.samplingDepth(name)
	}
	if family := PortableName(name); family != name { // This comes last because most names have no variant to cut off.
		return p.depthOf(family)
	}
	p.Err = cmp.Or(p.Err, fmt.Errorf("kernel %s has no estimate of its length", name))
	return depth{}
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

func (p *Plan) imageDepth(name string) depth {
	c, w := &p.c, p.c.Window()
	groups, taps := uint64(max(c.L, 1)), uint64(w.Kernel[0])*uint64(w.Kernel[1])
	switch name {
	case "pool2d":
		return depth{8, uint64(min(w.Kernel[0], w.High)) * uint64(min(w.Kernel[1], w.Wide)), 1}
	case "conv2d_back_data", "col2im":
		taps = uint64(min(w.Kernel[0], w.OutHigh)) * uint64(min(w.Kernel[1], w.OutWide)) // Only these touch one input.
		return depth{16, 2 * uint64(max(c.N, 1)) / groups * taps, 1}
	case "conv2d_back_filter":
		return depth{fixed: 16 + min(uint64(p.next.Args.Q[1]), uint64(c.M)*uint64(w.OutHigh)*uint64(w.OutWide))}
	}
	return depth{16, uint64(c.K) / groups * taps, 1}
}

func (p *Plan) samplingDepth(name string) depth {
	c, logLen, row := &p.c, uint64(p.next.Args.Q[1]), p.rowSteps(uint64(p.c.N))
	if name == "sample_select" {
		if logLen == 0 || c.N > maxSelected*p.GroupSize {
			return depth{fixed: 16 + row}
		}
		const selections, digits = 3, 8
		return depth{fixed: 16 + 2*row + selections*digits*(row+64)}
	}
	if logLen == 0 {
		return depth{fixed: 4}
	}
	// If rounding could decide, one thread adds the weights twice for each of two searches, about four in a step.
	sort := logLen * (logLen + 1) / 2 * (1 + 1<<logLen/2/uint64(p.GroupSize))
	return depth{256 + 4*row, sort + uint64(cmp.Or(c.K, c.N)), 5}
}
