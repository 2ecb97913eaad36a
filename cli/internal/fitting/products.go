package fitting

import (
	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
)

// Products describes those matmuls of an ONNX job that run in float32 or int8, depending on the job's precision.
type Products struct {
	Precision kernel.Precision

	flop  uint64      // total over all kernels in the traced runs
	large kernel.Cost // cost of their large matmuls in int8
	half  uint64      // the FLOP of those that compute in 16 bits instead of float32
}

// NewProducts describes traced runs whose kernels have the given FLOP, and whose large matmuls the given cost in int8.
// Without int8, halfFLOP of those compute in 16 bits.
func NewProducts(precision kernel.Precision, flop uint64, large kernel.Cost, halfFLOP uint64) Products {
	return Products{precision, flop, large, halfFLOP}
}

// Work estimates the nanoseconds that these matmuls take on the reference GPU in float32 and in int8, scaled to a job
// with the given FLOP. Both are zero if the job has no such matmuls, or if the table of kernels lacks int8. They are
// also zero if the job has asked for int8 and computes in float32, because its metered work is then no price of int8.
func (p Products) Work(gpu kernel.Reference, flop uint64) (inFloat32, inInt8 record.Work) {
	isDenied := p.Precision == kernel.Int8Precision && !gpu.Kernels.IsGuarded()
	if p.large.FLOP == 0 || isDenied || !gpu.Kernels.Has(kernel.GemmRotated) {
		return 0, 0
	}
	inJob := func(picoseconds uint64) record.Work {
		return record.Work(float64(picoseconds) / 1e3 * float64(flop) / float64(p.flop))
	}
	plain := p.large.FLOP
	if gpu.Kernels.IsGuarded() {
		plain -= p.half - p.half/kernel.HalfSpeedup
	}
	tensorCores := gpu.For(&kernel.Command{Op: kernel.GemmRotated})
	return inJob(gpu.Picoseconds(kernel.Cost{FLOP: plain})), inJob(tensorCores.Picoseconds(p.large))
}
