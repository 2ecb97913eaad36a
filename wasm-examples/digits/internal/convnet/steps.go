package convnet

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

// trainStep takes optimizer step t on the images with the given indices, and returns their mean loss.
func (n *network) trainStep(indices []int, t int) (float64, error) {
	cmds, err := n.forward(indices)
	if err != nil {
		return 0, err
	}
	m, end, total := uint32(len(indices)), n.second.outPixels*n.second.out, n.losses
	total.Offset = 4 * batch
	cmds = append(cmds,
		kernel.Command{Op: kernel.CrossEntropy, M: m, N: classes, Dst: n.losses, A: n.logits, B: n.labels},
		kernel.Command{
			Op: kernel.Reduce, M: 1, N: m, K: 1, Dst: total, A: n.losses,
			Params: [10]uint32{kernel.ReduceFunction: kernel.ReduceMean},
		},
		kernel.Command{
			Op: kernel.CrossEntropyBack, M: m, N: classes, Dst: n.logits, A: n.logits, B: n.labels,
			Params: [10]uint32{kernel.CrossEntropyScale: bits(1 / float64(m))},
		},
		kernel.Command{
			Op: kernel.Gemm, Flags: kernel.TransA, M: classes, N: end, K: m, Dst: n.head.Slope,
			A: n.logits, B: n.second.output,
		},
		kernel.Command{
			Op: kernel.Reduce, M: 1, N: m, K: classes, Dst: n.bias.Slope, A: n.logits,
			Params: [10]uint32{kernel.ReduceFunction: kernel.ReduceSum},
		},
		kernel.Command{Op: kernel.Gemm, M: m, N: end, K: classes, Dst: n.second.grad, A: n.logits, B: n.head.Value})
	cmds = append(cmds, n.second.backward(m)...)
	cmds = append(cmds, n.second.backwardInput(n.first.grad, m)...)
	cmds = append(cmds, n.first.backward(m)...)
	cmds = append(cmds,
		n.params.Step(t, weights.AdamW{Rate: rate * min(1, float64(t)/warmupSteps), Decay: 0.01, Clip: 1})...)
	if _, err := n.dev.Submit(cmds); err != nil {
		return 0, err
	}
	var p [4]byte
	err = n.dev.Read(total.Buffer, total.Offset, p[:])
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(p[:]))), err
}

// forward returns the commands that compute the logits of the images with the given indices.
func (n *network) forward(indices []int) ([]kernel.Command, error) {
	m, end := uint32(len(indices)), n.second.outPixels*n.second.out
	var ids, answers []byte
	for _, p := range indices {
		ids = binary.LittleEndian.AppendUint32(ids, uint32(p))
		answers = binary.LittleEndian.AppendUint32(answers, uint32(n.digits[p]))
	}
	if err := n.dev.Write(n.indices.Buffer, 0, ids); err != nil {
		return nil, err
	}
	if err := n.dev.Write(n.labels.Buffer, 0, answers); err != nil {
		return nil, err
	}
	cmds := []kernel.Command{
		{Op: kernel.GetRows, M: m, N: n.first.inPixels, K: uint32(len(n.digits)), Dst: n.in, A: n.images, B: n.indices},
	}
	cmds = append(cmds, n.first.forward(n.in, m)...)
	cmds = append(cmds, n.second.forward(n.first.output, m)...)
	return append(cmds, kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, M: m, N: classes, K: end,
		Dst: n.logits, A: n.second.output, B: n.head.Value, C: n.bias.Value}), nil
}

// evaluate classifies the images with indices in [from, to).
func (n *network) evaluate(from, to int) (r Result, err error) {
	for ; from < to; from += batch {
		var indices []int
		for p := from; p < min(from+batch, to); p++ {
			indices = append(indices, p)
		}
		cmds, err := n.forward(indices)
		if err != nil {
			return r, err
		}
		cmds = append(cmds, kernel.Command{
			Op: kernel.ArgMax, M: uint32(len(indices)), N: classes, Dst: n.predictions, A: n.logits,
		})
		if _, err := n.dev.Submit(cmds); err != nil {
			return r, err
		}
		predictions := make([]byte, 4*len(indices))
		if err := n.dev.Read(n.predictions.Buffer, 0, predictions); err != nil {
			return r, err
		}
		for i, p := range indices {
			label, predicted := n.digits[p], predictions[4*i]
			r.Asked++
			if label == predicted {
				r.Right++
			} else {
				r.Mistaken[label][predicted]++
			}
		}
	}
	return r, nil
}

func bits(v float64) uint32 { return math.Float32bits(float32(v)) }
