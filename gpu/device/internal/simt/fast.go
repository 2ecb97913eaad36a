package simt

import (
	"strings"

	"idlemesh/gpu/kernel"
)

// These are the names of the fast paths that have no variants. Graphs is not a kernel, but a Tuner chooses it in the
// same way.
const (
	Graphs = "cuda_graphs"

	gemmThin           = "gemm_thin"
	gemmShallow        = "gemm_shallow"
	gemmPipelined      = "gemm_pipelined"
	sdpaTiled          = "sdpa_tiled"
	expressionQuads    = "expression_quads"
	mmaRotated         = "mma_rotated"
	mmaHalf            = "mma_half"
	mmaI8              = "mma_i8"
	mmaAffine          = "mma_affine"
	attentionBackTiled = "attention_back_tiled"
	attentionTiled     = "attention_tiled"
	attentionWide      = "attention_wide"
)

// A family holds the names of a fast kernel's variants, indexed by the type of operand B.
type family [kernel.MXFP4 + 1]string

var (
	gemv       = newFamily("gemv")
	gemvLanes  = newFamily("gemv_lanes")
	mmaBatch   = newFamily("mma_batch")
	mmaPrefill = newFamily("mma_prefill")
	gemmTiled  = newFamily("gemm_tiled")
)

func newFamily(name string) (f family) {
	f[kernel.F32] = name + "__F32"
	for _, t := range kernel.WeightTypes() {
		f[t] = name + "__" + t.Format().Name
	}
	return f
}

// PortableName returns the kernel that stands for the named one outside PTX, where all variants are a single kernel.
func PortableName(name string) string {
	name, _, _ = strings.Cut(name, "__")
	return name
}

// Up to gemvRows rows of a quantized matmul are computed one by one, and up to batchRows in small tiles.
const gemvRows, batchRows = 4, 48

// With fewer than leastTiledRows rows, a plain kernel that computes them one by one beats mostly empty tiles.
const leastTiledRows = 16

// An expression with fewer than leastUnbatched elements gains more from sharing a launch than from a fast kernel.
const leastUnbatched = 1 << 18

// With at most mostInQuads elements in an expression, 32 bits can index all planes of its operands.
const mostInQuads = 1 << 28

// candidates returns the fast kernels that can run c, the most promising first. Unused places are empty.
func candidates(c *kernel.Command, eager bool) (names [2]string) {
	switch c.BaseOp() {
	case kernel.Gemm:
		return gemmCandidates(c, eager)
	case kernel.GemmGGUF:
		names[0] = weightsCandidate(c, eager)
	case kernel.GemmGrouped:
		names[0] = groupedCandidate(c)
	case kernel.Attention, kernel.AttentionPaged:
		return attentionCandidates(c, eager)
	case kernel.AttentionBack:
		if c.K%16 == 0 && c.K <= maxTiledHead && (eager || c.M >= leastTiledRows) {
			names[0] = attentionBackTiled
		}
	case kernel.SDPA, kernel.SDPABack:
		isFloat32 := c.Flags&kernel.HalfScores == 0
		if isFloat32 && c.K%4 == 0 && c.Params[kernel.SDPARows] <= heldScores*LargeGroup && allAligned(c) {
			names[0] = sdpaTiled
		}
	case kernel.Expression:
		elements := uint64(c.M) * uint64(c.N) * uint64(c.K) * uint64(c.L)
		if c.L%4 == 0 && allAligned(c) && (eager || elements >= leastUnbatched) && elements <= mostInQuads {
			names[0] = expressionQuads
		}
	case kernel.GemmRotated:
		names[0] = mmaRotated
	case kernel.GemmHalf:
		names[0] = mmaHalf
	case kernel.GemmAffine:
		names[0] = mmaAffine
	case kernel.GemmI8:
		if eager || c.M >= leastTiledRows {
			names[0] = mmaI8
		}
	}
	return names
}

// choose returns the first candidate for c that the device may run and that is short, or "" for the plain kernel.
func (p *Plan) choose(c *kernel.Command) string {
	if len(p.Fast) == 0 {
		return ""
	}
	for _, name := range candidates(c, p.Eager) {
		if name != "" && p.Fast[name] && p.isShort(name) {
			return name
		}
	}
	return ""
}

// fillsGPU reports whether a GEMM has enough wide tiles to keep a large GPU busy.
func fillsGPU(c *kernel.Command) bool { return min(c.M, c.N) > wideTile/2 && wideTiles(c) >= 64 }

func aligned(o *kernel.Operand) bool { return o.Offset%16 == 0 }

func allAligned(c *kernel.Command) bool {
	return aligned(&c.Dst) && aligned(&c.A) && aligned(&c.B) && aligned(&c.C)
}

// gemmCandidates returns the fast kernels that could run a GEMM, in order of preference. Unused positions are empty. If
// eager is set, it includes those for which the GEMM is too small to gain.
func gemmCandidates(c *kernel.Command, eager bool) (names [2]string) {
	if c.A.Type != kernel.F32 {
		return names
	}
	isLarge := eager || fillsGPU(c)
	isLinear := c.B.Type == kernel.F32 && c.Flags&^(kernel.TransA|kernel.TransB) == 0 // It has no activation.
	switch {
	case isThin(c):
		names[0] = gemmThin
		return names
	case isLinear && c.K <= shallowTerms && (eager || c.N >= LargeGroup):
		names[0] = gemmShallow
	case isLinear && isLarge && readsQuads(c) && writesQuads(c):
		names[0] = gemmPipelined
	}
	if isLarge {
		names[1] = gemmTiled[c.B.Type]
	}
	return names
}

// isThin reports whether a GEMM has long sums and few rows or columns, as those of LoRA do.
func isThin(c *kernel.Command) bool {
	side := min(c.M, c.N)
	return c.B.Type == kernel.F32 && c.K > chainLength && 4 <= side && side <= 2*thinTile && readsQuads(c)
}

// writesQuads reports whether the rows of a GEMM's result consist of aligned runs of four elements.
func writesQuads(c *kernel.Command) bool {
	return (c.N|c.Params[kernel.GemmLeadDst]|c.Params[kernel.GemmBatchDst])%4 == 0 && aligned(&c.Dst)
}

// readsQuads reports whether the stored rows of a GEMM's operands A and B consist of aligned runs of four elements.
func readsQuads(c *kernel.Command) bool {
	rowOfA, rowOfB := c.K, c.N
	if c.Flags&kernel.TransA != 0 {
		rowOfA = c.M
	}
	if c.Flags&kernel.TransB != 0 {
		rowOfB = c.K
	}
	p := &c.Params
	strides := p[kernel.GemmLeadA] | p[kernel.GemmLeadB] | p[kernel.GemmBatchA] | p[kernel.GemmBatchB]
	return (rowOfA|rowOfB|strides)%4 == 0 && aligned(&c.A) && aligned(&c.B)
}

func weightsCandidate(c *kernel.Command, eager bool) string {
	t := c.B.Type
	quantized := t.Format().Group > 0
	switch {
	case !quantized && !c.InLanes() && (eager || fillsGPU(c)):
		return gemmTiled[t]
	case !aligned(&c.B):
	case !quantized && c.InLanes() && c.M <= 2*gemvRows && aligned(&c.A):
		return gemvLanes[t]
	case !quantized || c.InLanes():
	case c.M <= gemvRows:
		return gemv[t]
	case c.M <= batchRows:
		return mmaBatch[t]
	default:
		return mmaPrefill[t]
	}
	return ""
}

// groupedCandidate uses tiles only if there are enough rows for each matrix to be shared.
func groupedCandidate(c *kernel.Command) string {
	switch {
	case !aligned(&c.B):
		return ""
	case c.M/2 <= c.L:
		return gemv[c.B.Type]
	}
	return mmaBatch[c.B.Type]
}

// attentionCandidates returns the fast kernels that could run an attention command, in order of preference. Unused
// positions are empty. If eager is set, it includes those for which the command is too small to gain.
func attentionCandidates(c *kernel.Command, eager bool) (names [2]string) {
	if c.K%16 != 0 || c.K > maxTiledHead || !aligned(&c.A) || !aligned(&c.B) ||
		c.BaseOp() == kernel.Attention && !aligned(&c.C) {
		return names
	}
	if isWide(c, eager) {
		names[0] = attentionWide
	}
	names[1] = attentionTiled
	return names
}
