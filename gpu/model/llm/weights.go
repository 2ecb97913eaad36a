package llm

import "idlemesh/gpu/kernel"

// A layer has its weights on the device.
type layer struct {
	normAtt, normFFN   kernel.Operand
	normQ, normK       kernel.Operand // of each head, where the model has them
	afterAtt, afterFFN kernel.Operand // norms of what is added, likewise
	q, k, v, o         matrix
	gate, up, down     matrix
}

// A matrix has out rows of in weights, numbers or blocks.
type matrix struct {
	kernel.Operand
	out, in uint32
	bias    kernel.Operand // of out numbers, if any
	// An adapter, if there is one, takes what comes in down to rank numbers and up again.
	down, up kernel.Operand
	rank     uint32
	scale    float64
}

// place finds the weights of a model of llama2.c in buffer b.
func (m *Model) place(b kernel.Buffer, l layout) {
	numbers := func(start uint64, n, size int) kernel.Operand {
		return kernel.Operand{Buffer: b, Offset: start + uint64(4*n*size)}
	}
	weights := func(start uint64, n, out, in int) matrix {
		size := uint64(n) * uint64(out) * uint64(in)
		w := matrix{Operand: kernel.Operand{Buffer: b, Offset: start + 4*size}, out: u(out), in: u(in)}
		if m.Group > 0 {
			w.Type, w.Offset = kernel.Q8, start+size/kernel.Block*uint64(4*kernel.Q8.BlockWords())
		}
		return w
	}
	m.norm = numbers(l.norm, 0, 0)
	m.embedding = weights(l.embedding, 0, m.Vocab, m.Dim).Operand
	m.classifier = weights(l.classifier, 0, m.Vocab, m.Dim)
	for i := range m.Layers {
		m.layers = append(m.layers, layer{
			normAtt: numbers(l.normAtt, i, m.Dim), normFFN: numbers(l.normFFN, i, m.Dim),
			q: weights(l.q, i, m.Dim, m.Dim), o: weights(l.o, i, m.Dim, m.Dim),
			k: weights(l.k, i, m.width(), m.Dim), v: weights(l.v, i, m.width(), m.Dim),
			gate: weights(l.w1, i, m.Hidden, m.Dim), up: weights(l.w3, i, m.Hidden, m.Dim),
			down: weights(l.w2, i, m.Dim, m.Hidden),
		})
	}
}
