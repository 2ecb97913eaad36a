package transformer

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// Release passes the buffers of activations and their gradients to free. The next step allocates them again. They
// are most of a network's writable memory and hold nothing between steps, so releasing them keeps a snapshot small.
func (n *Network) Release(free func(kernel.Buffer)) {
	for _, b := range n.scratch {
		free(b)
	}
	n.scratch = nil
}

// allocateScratch allocates the buffers that Release frees, unless they exist.
func (n *Network) allocateScratch() error {
	if n.scratch != nil {
		return nil
	}
	allocator := tensor.Allocator{Device: n.dev}
	alloc := func(rows, columns int) kernel.Operand {
		o := allocator.New(rows, columns).Operand
		if allocator.Err == nil {
			n.scratch = append(n.scratch, o.Buffer)
		}
		return o
	}
	t, dim, heads, kvDim := n.length, n.Dim, n.Heads*n.Head, n.KVHeads*n.Head
	for i := range n.layers {
		l := &n.layers[i]
		l.activations = activations{
			in: alloc(t, dim), normed: alloc(t, dim), qkv: alloc(t, heads+2*kvDim), attended: alloc(t, heads),
			afterAttn: alloc(t, dim), ffnNormed: alloc(t, dim),
			g: alloc(t, n.Hidden), u: alloc(t, n.Hidden), product: alloc(t, n.Hidden),
		}
		if l.normQ.Value != (kernel.Operand{}) || l.normK.Value != (kernel.Operand{}) {
			l.rawQ, l.rawK = alloc(t, heads), alloc(t, kvDim)
		}
	}
	n.last, n.final, n.logits = alloc(t, dim), alloc(t, dim), alloc(t, n.Vocab)
	n.grad = gradients{
		x: alloc(t, dim), normed: alloc(t, dim), norm: alloc(t+1, dim), qkv: alloc(t, heads+2*kvDim),
		attended: alloc(t, heads), product: alloc(t, n.Hidden), gates: alloc(2*t, n.Hidden),
	}
	n.ids, n.losses = alloc(2*t, n.batch).Buffer, alloc(t+n.batch, 1).Buffer
	if n.lora.Rank > 0 {
		n.eachMatrix(func(_ string, w *matrix) { w.lowRank = alloc(t, n.lora.Rank) })
		n.grad.rawQ, n.grad.rawK, n.grad.lowRank = alloc(t+1, heads), alloc(t+1, kvDim), alloc(t, n.lora.Rank)
		n.dequantized = alloc(1, max(tileRows(dim)*dim, tileRows(heads)*heads, tileRows(n.Hidden)*n.Hidden))
	}
	if allocator.Err != nil {
		return fmt.Errorf("allocate training buffers: %w", allocator.Err)
	}
	return nil
}
