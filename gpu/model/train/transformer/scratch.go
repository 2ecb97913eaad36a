package transformer

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// Release passes the buffers of activations and their gradients to free. They are most of a network's writable memory
// and hold nothing between steps, so releasing them keeps a snapshot small. From then on, the network allocates them
// only for the longest sequence of a batch, and calls free again when it needs larger ones.
func (n *Network) Release(free func(kernel.Buffer)) {
	for _, b := range n.scratch.buffers {
		free(b)
	}
	n.scratch = scratch{free: free}
}

// scratch tracks the buffers that Release frees.
type scratch struct {
	buffers []kernel.Buffer
	tokens  int // length of the longest sequence that fits
	free    func(kernel.Buffer)
}

// allocateScratch makes sure that the scratch buffers fit a sequence of t tokens.
func (n *Network) allocateScratch(t int) error {
	if t <= n.scratch.tokens {
		return nil
	}
	n.Release(n.scratch.free) // Before the first Release, this point is reached only while there are no buffers.
	allocator := tensor.Allocator{Device: n.dev}
	alloc := func(rows, columns int) kernel.Operand {
		o := allocator.New(rows, columns).Operand
		if allocator.Err == nil {
			n.scratch.buffers = append(n.scratch.buffers, o.Buffer)
		}
		return o
	}
	dim, heads, kvDim := n.Dim, n.Heads*n.Head, n.KVHeads*n.Head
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
	n.ids, n.losses = alloc(2*n.length, n.batch).Buffer, alloc(n.length+n.batch, 1).Buffer
	if n.lora.Rank > 0 {
		n.eachMatrix(func(_ string, w *matrix) { w.lowRank = alloc(t, n.lora.Rank) })
		n.grad.rawQ, n.grad.rawK, n.grad.lowRank = alloc(t+1, heads), alloc(t+1, kvDim), alloc(t, n.lora.Rank)
		n.dequantized = alloc(1, max(tileRows(dim)*dim, tileRows(heads)*heads, tileRows(n.Hidden)*n.Hidden))
	}
	if allocator.Err != nil {
		return fmt.Errorf("allocate training buffers: %w", allocator.Err)
	}
	n.scratch.tokens = t
	return nil
}
