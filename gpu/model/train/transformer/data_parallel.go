package transformer

import (
	"cmp"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

// A DataParallelGroup trains one network on several devices. The zero value is a group with a single device.
type DataParallelGroup struct {
	Rank, Size int
	// Sum is an in-place all-reduce of little-endian float32 values, which adds in rank order.
	Sum func(numbers []byte) error

	total kernel.Operand // gradient accumulated over the rounds so far
}

// Learn is like Network.Learn, but shards the batch across the group. In each round, every rank processes one
// pass. Gradients are added in batch order, so the weights are bit-identical for any group size.
func (t *DataParallelGroup) Learn(n *Network, batch []Sequence, r weights.AdamW) (float64, error) {
	grads, size := n.params.Gradients()
	passes, count, err := n.load(batch)
	if err == nil && t.total == (kernel.Operand{}) {
		t.total.Buffer, err = n.dev.Alloc(4 * uint64(size))
	}
	if err != nil {
		return 0, err
	}
	losses := at(n.losses, 0)
	n.zero(losses, 1, len(passes))
	for first := 0; first < len(passes); first += max(t.Size, 1) {
		// Only rank 0 keeps the gradient total from earlier rounds. The other ranks clear their copies, so that the
		// all-reduce includes that total exactly once.
		if first == 0 || t.Rank > 0 {
			n.zero(t.total, 1, int(size))
		}
		if i := first + t.Rank; i < len(passes) {
			n.run(&passes[i], 1/float64(count))
			n.addTo(t.total, grads, 1, int(size))
			n.zero(grads, 1, int(size))
		}
		if err := t.allReduce(n, t.total, size); err != nil {
			return 0, err
		}
	}
	if err := t.allReduce(n, losses, uint32(len(passes))); err != nil {
		return 0, err
	}
	n.addTo(grads, t.total, 1, int(size))
	return n.optimizerStep(len(passes), count, r)
}

// allReduce sums a range of values element-wise across the devices of the group. The range starts at operand o and
// has count elements.
func (t *DataParallelGroup) allReduce(n *Network, o kernel.Operand, count uint32) error {
	if err := n.submit(); err != nil || t.Size < 2 {
		return err
	}
	p := make([]byte, 4*uint64(count))
	if err := n.dev.Read(o.Buffer, o.Offset, p); err != nil {
		return err
	}
	return cmp.Or(t.Sum(p), n.dev.Write(o.Buffer, o.Offset, p))
}
