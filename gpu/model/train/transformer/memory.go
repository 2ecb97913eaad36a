package transformer

import (
	"fmt"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

const (
	// maxKeptBytes limits the activations that the layers keep for the backward pass. The layers that do not fit are
	// computed twice. The limit does not depend on the device, so a task costs the same on each.
	maxKeptBytes = 8 << 30
	// logitsBudget is the memory in bytes for the logits, which are computed for some rows at a time.
	logitsBudget = 512 << 20
)

// ErrMemory is wrapped by the error of a device that cannot allocate the activations.
var ErrMemory = tensor.ErrMemory

// keptBytesBeside returns the limit of the kept activations for frozen weights of the given size. The activations do
// not make a model need a GPU of the next size, where sizes are multiples of 24 GiB.
func keptBytesBeside(weightBytes uint64) uint64 {
	const gpu = 24 << 30
	const rest = 4 << 30 // for the driver, the adapter, the logits and the tensors of one layer
	return min(maxKeptBytes, gpu-(weightBytes+rest)%gpu)
}

// logitRows returns the number of rows whose logits are computed at a time.
func (n *Network) logitRows() int {
	return max(1, logitsBudget/4/n.Vocab/tensor.TileRows) * tensor.TileRows
}

// reserve decides how many layers are recomputed, and allocates the activations of the largest passes.
func (n *Network) reserve(keptBytes uint64) error {
	largest := n.largestPasses()
	keptWith := func(recomputed int) uint64 {
		n.recomputed = recomputed
		n.record(&largest[0], 1)
		return n.tape.KeptBytes()
	}
	// The backward pass begins with the last layer, so recomputing that would save nothing.
	if all, most := keptWith(0), uint64(n.Layers-1); all > keptBytes && most > 0 {
		savedByEach := max(1, (all-keptWith(int(most)))/most)
		n.recomputed = int(min(most, (all-keptBytes+savedByEach-1)/savedByEach))
	}
	for i := range largest {
		n.record(&largest[i], 1)
		if err := n.arena.Reserve(n.tape); err != nil {
			return fmt.Errorf("%d tokens in a pass: %w", n.capacity(), err)
		}
	}
	return nil
}

// largestPasses returns passes that need about as much memory as any: one of the longest sequences, and one with padded
// buckets if a pass can have several sequences.
func (n *Network) largestPasses() (all []pass) {
	sequence := func(length int) Sequence {
		s := Sequence{Tokens: make([]int32, length), Next: make([]int32, length)}
		s.Next[0] = -1
		return s
	}
	capacity, lists := n.capacity(), indexLists{buffer: n.indices}
	longest := [][]Sequence{slices.Repeat([]Sequence{sequence(n.length)}, capacity/n.length)}
	if rest := capacity % n.length; rest > 0 {
		longest = append(longest, []Sequence{sequence(rest)})
	}
	all = append(all, lists.addPass(0, longest))
	if count := max(2, (capacity+n.length-1)/n.length); n.lora.Rank > 0 && n.batch > 1 && capacity/count > 1 {
		padded := slices.Repeat([]Sequence{sequence(capacity / count)}, count)
		padded[count-1] = sequence(capacity/count - 1)
		all = append(all, lists.addPass(0, [][]Sequence{padded}))
	}
	for i := range all {
		all[i].pairs = tensor.Pairs{Count: 1, Of: all[i].targets, Weights: all[i].targets}
	}
	return all
}

// Clear zeroes the activations and their gradients. They are most of a network's writable memory, and a snapshot omits
// memory that is zero.
func (n *Network) Clear() error {
	n.arena.Clear(&n.ops)
	return n.submit(n.ops.Take())
}

// Release passes the buffers of activations and their gradients to free, which also keeps a snapshot small. From then
// on, the network allocates them only for the largest pass so far, and calls free again when it needs larger ones.
func (n *Network) Release(free func(kernel.Buffer)) { n.arena.Release(free) }
