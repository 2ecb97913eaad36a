package transformer

import (
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/decoder"
	"idlemesh/gpu/model/internal/tensor"
)

// record puts a pass on the tape. Unless lossScale is zero, the pass also accumulates the gradients of its loss times
// lossScale.
func (n *Network) record(p *pass, lossScale float64) {
	n.tape.Reset()
	var reference tensor.Tensor
	if n.beta > 0 {
		n.decoder.Adapted = nil
		if n.reference != nil {
			n.decoder.Adapted = []decoder.AdaptedRows{{Adapter: &n.reference.Adapter, Rows: p.tokens.Rows}}
		}
		reference = n.tokenLosses(p, n.scoredStates(p), 0)
	}
	n.decoder.Adapted = []decoder.AdaptedRows{{Adapter: &n.adapter, Rows: p.tokens.Rows}}
	states := n.scoredStates(p)
	losses := n.tokenLosses(p, states, lossScale)
	if n.beta > 0 {
		losses = n.tape.PreferenceLoss(states, losses, reference, p.pairs)
	}
	n.tape.Sum(n.losses.Row(p.number), losses)
	if lossScale != 0 {
		n.tape.Backward()
	}
}

// scoredStates returns the final hidden states of the rows that count towards the loss.
func (n *Network) scoredStates(p *pass) tensor.Tensor {
	x := n.decoder.Forward(n.decoder.Embed(p.tokens), decoder.Pass{
		Sequences: &bucketed{pass: p, tape: n.tape, spec: n.spec, kv: make([][2]tensor.Tensor, n.Layers)},
		Tokens:    p.tokens,
		Outputs:   p.tokens.Rows,
		Around: func(layer int, record func() tensor.Tensor) tensor.Tensor {
			if layer < n.recomputed {
				return n.tape.Recompute(record)
			}
			return record()
		},
	})
	x = n.decoder.FinalNorm(x, 0)
	if p.targets.Rows < x.Rows { // The tokens of a prompt need no logits.
		x = n.tape.Gather(x.Slice(0, p.targets.Rows), x, p.scoredRows)
	}
	return x
}

// tokenLosses returns the cross-entropy of each scored row.
func (n *Network) tokenLosses(p *pass, states tensor.Tensor, lossScale float64) tensor.Tensor {
	return n.tape.CrossEntropy(states, tensor.CrossEntropyOptions{
		Logits: n.decoder.Logits, RowsAtOnce: n.logitRows(), Targets: p.targets, Scale: lossScale,
	})
}

// bucketed implements decoder.Sequences for the whole sequences of a pass, which need no KV cache and no state.
type bucketed struct {
	*pass
	tape *tensor.Tape
	spec *arch.Spec
	kv   [][2]tensor.Tensor // the keys and values of each layer, for those that share them
}

func (s *bucketed) Attend(l int, _, q, k, v tensor.Tensor, r tensor.Rotation, o tensor.AttentionOptions) tensor.Tensor {
	s.kv[l] = [2]tensor.Tensor{k, v}
	kv := s.kv[s.spec.KVSource(l)]
	return s.tape.Attention(q, kv[0], kv[1], s.buckets, r, o)
}

func (s *bucketed) Convolve(_ int, _, x, filter tensor.Tensor) tensor.Tensor {
	return s.tape.CausalConv(x, filter, s.lengths)
}

func (s *bucketed) DeltaRule(_ int, dst, qkv tensor.Tensor, gates tensor.DeltaGates) tensor.Tensor {
	return s.tape.DeltaRule(dst, qkv, gates, s.lengths)
}
