package simt

import (
	"math"

	"idlemesh/gpu/kernel"
)

// A LoRA adapter adds a low-rank matmul to the matmul with a frozen matrix. This file fuses the two commands, so that
// the fast kernel of a block-scaled matmul adds the adapter's term as it writes its own result.

// readsDst must match READS_DST in kernels/fast_adapters.cl.
const readsDst = 32

// maxAdapterBytes limits an adapter's packed operands, so that the scratch memory still has room for one tile of the
// matmul's own longest rows.
const maxAdapterBytes = 4 << 20

// adapterBytes returns the scratch memory that a fast kernel needs to fuse the previous command into the current one,
// or zero if it cannot. The previous command must be a gemm_shallow, to whose whole result the current one adds.
func (p *Plan) adapterBytes() uint64 {
	c, last := &p.c, &p.last
	if p.fast == "" || c.Flags&kernel.AddTo == 0 || last.Op != kernel.Gemm || p.lastFast != gemmShallow {
		return 0
	}
	hasSameResult := last.Dst == c.Dst && last.M == c.M && last.N == c.N && last.L <= 1 &&
		max(last.N, last.Params[kernel.GemmLeadDst]) == max(c.N, c.Params[kernel.GemmLeadDst])
	size := 16 + 4*shallowTerms*(uint64(c.M)+uint64(c.N))
	if !hasSameResult || last.C.Buffer != 0 || size > maxAdapterBytes {
		return 0
	}
	return size
}

// packAdapter makes the last launch pack its operands at 16·at bytes into scratch memory, instead of multiplying them.
// It returns the argument by which the fast kernel finds them.
func (p *Plan) packAdapter(at uint64) uint32 {
	argument := uint32(at)*2*readsDst + p.last.K
	if math.Float32frombits(p.last.Params[kernel.GemmBeta]) != 0 {
		argument += readsDst
	}
	l := p.fuse("pack_adapter", unsliced(0))
	l.Groups = ceilDiv(uint64(p.c.M)+uint64(p.c.N), LargeGroup)
	l.Args.Q[5] = argument
	return argument
}
