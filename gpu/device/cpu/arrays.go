package cpu

import "idlemesh/gpu/kernel"

// An arrayHost is a call as the ndarray.Host of an array kernel.
type arrayHost call

func (h *arrayHost) Parallel(n int, do func(block int)) {
	(*call)(h).forBlocks(n, func(_ *call, block int) { do(block) })
}

func (h *arrayHost) Unary(f kernel.Function, dst, a []float32) { (*call)(h).apply(f, dst, a, 0, 0) }

func (o *call) runArray() {
	o.arrays.Host = (*arrayHost)(o)
	o.arrays.Run(o.c, asBytes(o.dst), asBytes(o.a), asBytes(o.b), asBytes(o.d))
}
