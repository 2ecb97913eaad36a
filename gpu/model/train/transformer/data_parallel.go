package transformer

import (
	"cmp"

	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/train/weights"
)

// A DataParallelGroup trains one network on several devices. The zero value is a group with a single device.
type DataParallelGroup struct {
	Rank, Size int
	// Sum is an in-place all-reduce of little-endian float32 values, which adds in rank order.
	Sum func(numbers []byte) error

	total tensor.Tensor // gradient accumulated over the rounds so far
}

// Learn is like Network.Learn, but shards the batch across the group. In each round, every rank processes one
// pass. Gradients are added in batch order, so the weights are bit-identical for any group size.
func (t *DataParallelGroup) Learn(n *Network, batch []Sequence, r weights.AdamW) (float64, error) {
	at, size := n.params.Gradients()
	grads := tensor.Tensor{Operand: at, Rows: 1, Cols: int(size)}
	passes, count, err := n.load(batch)
	if err == nil && !t.total.Exists() {
		alloc := tensor.Allocator{Device: n.dev}
		t.total = alloc.New(1, grads.Cols)
		err = alloc.Err
	}
	if err != nil {
		return 0, err
	}
	losses := n.ops.Zero(n.losses.Shaped(1, len(passes)))
	for first := 0; first < len(passes); first += max(t.Size, 1) {
		// Only rank 0 keeps the gradient total from earlier rounds. The other ranks clear their copies, so that the
		// all-reduce includes that total exactly once.
		if first == 0 || t.Rank > 0 {
			n.ops.Zero(t.total)
		}
		if i := first + t.Rank; i < len(passes) {
			if err := n.run(&passes[i], 1/float64(count)); err != nil {
				return 0, err
			}
			n.ops.Add(t.total, grads)
			n.ops.Zero(grads)
		}
		if err := t.allReduce(n, t.total); err != nil {
			return 0, err
		}
	}
	if err := t.allReduce(n, losses); err != nil {
		return 0, err
	}
	n.ops.Add(grads, t.total)
	return n.optimizerStep(len(passes), count, r)
}

// allReduce sums a row element-wise across the devices of the group.
func (t *DataParallelGroup) allReduce(n *Network, row tensor.Tensor) error {
	if t.Size < 2 {
		return nil
	}
	if err := n.submit(n.ops.Take()); err != nil {
		return err
	}
	p := make([]byte, 4*row.Cols)
	if err := n.dev.Read(row.Buffer, row.Offset, p); err != nil {
		return err
	}
	return cmp.Or(t.Sum(p), n.dev.Write(row.Buffer, row.Offset, p))
}
