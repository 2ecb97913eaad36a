package fitting

import (
	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
)

// Products describes the matmuls of an ONNX job whose arithmetic its precision selects.
type Products struct {
	Precision kernel.Precision

	flop  uint64      // of all kernels in the traced runs
	large kernel.Cost // of their large products in int8
}

// NewProducts describes traced runs whose kernels have the given FLOP, and whose large matmuls the given cost in int8.
func NewProducts(precision kernel.Precision, flop uint64, large kernel.Cost) Products {
	return Products{precision, flop, large}
}

// Work returns about the nanoseconds that these matmuls take on the reference GPU in each precision, in a job with the
// given FLOP. Both are zero if the job has none, or if the table of kernels lacks int8.
func (p Products) Work(gpu kernel.Reference, flop uint64) (inFloat32, inInt8 record.Work) {
	if p.large.FLOP == 0 || !gpu.Kernels.Has(kernel.GemmRotated) {
		return 0, 0
	}
	inJob := func(picoseconds uint64) record.Work {
		return record.Work(float64(picoseconds) / 1e3 * float64(flop) / float64(p.flop))
	}
	tensorCores := gpu.For(&kernel.Command{Op: kernel.GemmRotated})
	return inJob(gpu.Picoseconds(kernel.Cost{FLOP: p.large.FLOP})), inJob(tensorCores.Picoseconds(p.large))
}
