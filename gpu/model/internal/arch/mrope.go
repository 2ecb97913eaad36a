package arch

import "idlemesh/gpu/model/internal/tensor"

// Interleaved uploads the frequencies of Qwen's M-RoPE for the tokens of an image. The pairs of a head take the axes
// time, row and column in turn, until an axis has had the number that its section gives. The rest follow time.
func (r RoPE) Interleaved(alloc *tensor.Allocator, sections [3]int) tensor.GridRoPE {
	all := r.frequencies()
	axes := [3][]float32{all, make([]float32, len(all)), make([]float32, len(all))}
	for i := range all {
		if axis := i % 3; axis > 0 && i/3 < sections[axis] {
			axes[axis][i], all[i] = all[i], 0
		}
	}
	return tensor.GridRoPE{Time: alloc.Vector(axes[0]), Row: alloc.Vector(axes[1]), Column: alloc.Vector(axes[2])}
}
