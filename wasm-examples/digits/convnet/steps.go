package convnet

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

// learn takes step t by the images at those places, and returns their mean loss.
func (n *network) learn(places []int, t int) (float64, error) {
	cmds, err := n.look(places)
	if err != nil {
		return 0, err
	}
	m, end, total := uint32(len(places)), n.second.places*n.second.out, n.losses
	total.Offset = 4 * batch
	cmds = append(cmds,
		kernel.Command{Op: kernel.CrossEntropy, M: m, N: classes, Dst: n.losses, A: n.logits, B: n.answers},
		kernel.Command{Op: kernel.Reduce, M: 1, N: m, K: 1, Dst: total, A: n.losses, Params: [10]uint32{kernel.MeanOf}},
		kernel.Command{Op: kernel.CrossEntropyBack, M: m, N: classes, Dst: n.logits, A: n.logits, B: n.answers, Params: [10]uint32{bits(1 / float64(m))}},
		kernel.Command{Op: kernel.Gemm, Flags: kernel.TransA, M: classes, N: end, K: m, Dst: n.decide.Slope, A: n.logits, B: n.second.made},
		kernel.Command{Op: kernel.Reduce, M: 1, N: m, K: classes, Dst: n.bias.Slope, A: n.logits, Params: [10]uint32{kernel.SumOf}},
		kernel.Command{Op: kernel.Gemm, M: m, N: end, K: classes, Dst: n.second.slope, A: n.logits, B: n.decide.Value})
	cmds = append(cmds, n.second.backward(m)...)
	cmds = append(cmds, n.second.further(n.first.slope, m)...)
	cmds = append(cmds, n.first.backward(m)...)
	cmds = append(cmds, n.learnt.Follow(t, weights.Rule{Rate: rate * min(1, float64(t)/warm), Decay: 0.01, Clip: 1})...)
	if _, err := n.dev.Submit(cmds); err != nil {
		return 0, err
	}
	var p [4]byte
	err = n.dev.Read(total.Buffer, total.Offset, p[:])
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(p[:]))), err
}

// look takes the images at those places to logits.
func (n *network) look(places []int) ([]kernel.Command, error) {
	m, end := uint32(len(places)), n.second.places*n.second.out
	var ids, answers []byte
	for _, p := range places {
		ids = binary.LittleEndian.AppendUint32(ids, uint32(p))
		answers = binary.LittleEndian.AppendUint32(answers, uint32(n.digits[p]))
	}
	if err := n.dev.Write(n.places.Buffer, 0, ids); err != nil {
		return nil, err
	}
	if err := n.dev.Write(n.answers.Buffer, 0, answers); err != nil {
		return nil, err
	}
	cmds := []kernel.Command{{Op: kernel.GetRows, M: m, N: n.first.before, K: uint32(len(n.digits)), Dst: n.in, A: n.images, B: n.places}}
	cmds = append(cmds, n.first.forward(n.in, m)...)
	cmds = append(cmds, n.second.forward(n.first.made, m)...)
	return append(cmds, kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: m, N: classes, K: end,
		Dst: n.logits, A: n.second.made, B: n.decide.Value, C: n.bias.Value}), nil
}

// ask lets the network read the images from one place to before another.
func (n *network) ask(from, to int) (r Result, err error) {
	for ; from < to; from += batch {
		var places []int
		for p := from; p < min(from+batch, to); p++ {
			places = append(places, p)
		}
		cmds, err := n.look(places)
		if err != nil {
			return r, err
		}
		cmds = append(cmds, kernel.Command{Op: kernel.ArgMax, M: uint32(len(places)), N: classes, Dst: n.read, A: n.logits})
		if _, err := n.dev.Submit(cmds); err != nil {
			return r, err
		}
		said := make([]byte, 4*len(places))
		if err := n.dev.Read(n.read.Buffer, 0, said); err != nil {
			return r, err
		}
		for i, p := range places {
			is, seems := n.digits[p], said[4*i]
			if r.Asked++; is == seems {
				r.Right++
			} else {
				r.Mistaken[is][seems]++
			}
		}
	}
	return r, nil
}

func bits(v float64) uint32 { return math.Float32bits(float32(v)) }
