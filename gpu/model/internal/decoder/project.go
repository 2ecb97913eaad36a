package decoder

import (
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// An Adapter is a LoRA adapter on a device. The zero value changes nothing.
type Adapter struct {
	Factors map[*arch.Linear]Factors
	Scale   float64
	// LowRank is the buffer for the product with A. Like Buffers, it stays zero for a tape.
	LowRank tensor.Tensor
}

// The Factors of a projection add Adapter.Scale·x·Aᵀ·Bᵀ to its output.
type Factors struct{ A, B tensor.Tensor }

// AdaptedRows are consecutive rows of a pass that have the same adapter.
type AdaptedRows struct {
	Adapter     *Adapter
	First, Rows int
}

// An output names a projection and its buffer, which projectAll replaces with the result.
type output struct {
	dst        *tensor.Tensor
	w          *arch.Linear
	accumulate bool // see tensor.Projection
}

// project returns w(x).
func (d *Decoder) project(dst, x tensor.Tensor, w *arch.Linear) tensor.Tensor {
	d.projectAll(x, output{dst: &dst, w: w})
	return dst
}

// projectAll computes several projections of x, with their adapters. The result of one that the model lacks is absent.
func (d *Decoder) projectAll(x tensor.Tensor, outputs ...output) {
	d.projections, d.adapters = d.projections[:0], d.adapters[:0]
	for _, o := range outputs {
		if o.w.Weight.Exists() {
			d.projections = append(d.projections, tensor.Projection{
				Dst: o.dst.Shaped(x.Rows, o.w.Weight.Rows), Weight: o.w.Weight, Bias: o.w.Bias,
				Accumulate: o.accumulate, Adapters: d.adaptersOf(o.w, x.Rows),
			})
		}
	}
	d.Ops.Project(x, d.projections, tensor.ProjectOptions{Order: d.SumOrder, Quantized: d.Buffers.quantized})
	results := d.projections
	for _, o := range outputs {
		*o.dst = tensor.Tensor{}
		if o.w.Weight.Exists() {
			*o.dst, results = results[0].Dst, results[1:]
		}
	}
}

// adaptersOf returns what the adapters of a pass add to a projection of so many rows.
func (d *Decoder) adaptersOf(w *arch.Linear, rows int) []tensor.LoRA {
	first := len(d.adapters)
	for _, r := range d.Adapted {
		if f, ok := r.Adapter.Factors[w]; ok {
			n := min(r.Rows, rows) // The last layer may have only one row; see Pass.Outputs.
			d.adapters = append(d.adapters, tensor.LoRA{
				A: f.A, B: f.B, Scale: r.Adapter.Scale, LowRank: r.Adapter.LowRank.Shaped(n, f.A.Rows), FirstRow: r.First,
			})
		}
	}
	return d.adapters[first:]
}
