package transformer

import (
	"cmp"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

// A Team is those that train one network together, each on its device. The zero value is one alone.
type Team struct {
	Rank, Size int
	// Sum adds up the members' binary32 numbers in the order of their ranks, in place.
	Sum func(numbers []byte) error

	total kernel.Operand // of the slopes so far
}

// Learn is the network's, with the batch dealt out: each member takes one sequence a round. Every
// sequence's slopes are computed from zero and added in the order of the batch, so the network
// has the same bits whatever the size of the team.
func (t *Team) Learn(n *Network, batch []Sequence, r weights.Rule) (float64, error) {
	slopes, size := n.learnt.Slopes()
	count, err := n.load(batch)
	if err == nil && t.total == (kernel.Operand{}) {
		t.total.Buffer, err = n.dev.Alloc(4 * uint64(size))
	}
	if err != nil {
		return 0, err
	}
	zero := func(o kernel.Operand, size uint32) { n.add(kernel.Command{Op: kernel.Fill, M: 1, N: size, Dst: o}) }
	losses := at(n.losses, uint64(4*n.length))
	zero(losses, uint32(len(batch)))
	for first := 0; first < len(batch); first += max(t.Size, 1) {
		if first == 0 || t.Rank > 0 { // rank 0 brings the earlier rounds
			zero(t.total, size)
		}
		if i := first + t.Rank; i < len(batch) {
			n.forward(i, len(batch[i].Tokens))
			n.backward(i, len(batch[i].Tokens), 1/float64(count))
			n.plus(t.total, slopes, size)
			zero(slopes, size)
		}
		if err := t.sum(n, t.total, size); err != nil {
			return 0, err
		}
	}
	if err := t.sum(n, losses, uint32(len(batch))); err != nil {
		return 0, err
	}
	n.plus(slopes, t.total, size)
	return n.follow(batch, count, r)
}

// sum adds up numbers that lie on the members' devices.
func (t *Team) sum(n *Network, o kernel.Operand, count uint32) error {
	if err := n.submit(); err != nil || t.Size < 2 {
		return err
	}
	p := make([]byte, 4*uint64(count))
	if err := n.dev.Read(o.Buffer, o.Offset, p); err != nil {
		return err
	}
	return cmp.Or(t.Sum(p), n.dev.Write(o.Buffer, o.Offset, p))
}
