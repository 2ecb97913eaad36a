// Package transformer trains language models of the kind of Llama on a device, with kernels
// for everything: forward, back and AdamW. Sequences of a batch come one after another, and
// their slopes add up.
//
// A Network is for one goroutine.
package transformer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/train/weights"
)

// A Network is a model on a device with what it takes to train it.
type Network struct {
	llm.Config
	// Steps is how many were taken.
	Steps int

	dev                 kernel.Device
	length, batch       int
	learnt              *weights.Set
	embedding, norm     weights.Weight
	classifier          matrix
	layers              []layer
	ids, losses, turns  kernel.Buffer
	last, final, logits kernel.Operand // of the sequence that runs
	back                scratch
	thin                Thin      // of the adapter that learns, if one does
	factors             []float32 // that positions turn slower by, pair by pair; nil for none
	cmds                []kernel.Command
}

// A layer has weights and what they made of the sequence that runs.
type layer struct {
	normAtt, normFFN           weights.Weight
	normQ, normK               weights.Weight // of each head, where the model has them
	q, k, v, o, gate, up, down matrix
	activations
}

// activations are what a layer leaves on the way forward.
type activations struct {
	in, even, heads, seen        kernel.Operand // heads are queries, keys and values
	middle, even2, g, u, product kernel.Operand
	rawQ, rawK                   kernel.Operand // before norms of heads
}

// scratch has slopes on their way back.
type scratch struct{ x, even, norm, heads, seen, product, gates, rawQ, rawK, low kernel.Operand }

// A matrix has out rows of in weights.
type matrix struct {
	weights.Weight
	out, in uint32
	bias    kernel.Operand // which does not learn
	// An adapter takes what comes in down to few numbers, low, and up again.
	down, up weights.Weight
	low      kernel.Operand
}

// New returns a network for batches of so many sequences of at most length tokens, its
// weights drawn by seed. Its classifier is its embedding.
func New(dev kernel.Device, c llm.Config, length, batch int, seed uint64) (*Network, error) {
	c.Shared = true
	set, err := weights.New(dev, tensorsOf(c))
	if err != nil {
		return nil, err
	}
	if err := set.Draw(seed, 0.5, 1); err != nil {
		return nil, err
	}
	n := &Network{Config: c, dev: dev, learnt: set, length: length, batch: batch}
	return n, n.build(set.Find)
}

// tensorsOf lists the tensors of a model by the names that GGUF has for them.
func tensorsOf(c llm.Config) []weights.Tensor {
	heads, cache := c.Heads*c.Head, c.KVHeads*c.Head
	all := []weights.Tensor{{Name: "token_embd.weight", In: c.Dim, Out: c.Vocab}, {Name: "output_norm.weight", In: c.Dim, Out: 1, Plain: true}}
	for l := range c.Layers {
		for _, p := range []weights.Tensor{
			{Name: "attn_norm", In: c.Dim, Out: 1, Plain: true}, {Name: "ffn_norm", In: c.Dim, Out: 1, Plain: true},
			{Name: "attn_q", In: c.Dim, Out: heads}, {Name: "attn_k", In: c.Dim, Out: cache},
			{Name: "attn_v", In: c.Dim, Out: cache}, {Name: "attn_output", In: heads, Out: c.Dim},
			{Name: "ffn_gate", In: c.Dim, Out: c.Hidden}, {Name: "ffn_up", In: c.Dim, Out: c.Hidden},
			{Name: "ffn_down", In: c.Hidden, Out: c.Dim},
		} {
			p.Name = fmt.Sprintf("blk.%d.%s.weight", l, p.Name)
			all = append(all, p)
		}
	}
	return all
}

// build takes room for what a sequence leaves on its way, with the weights that find has.
func (n *Network) build(find func(name string) weights.Weight) error {
	var failed error
	room := func(words int) kernel.Operand {
		b, err := n.dev.Alloc(4 * uint64(words))
		failed = errors.Join(failed, err)
		return kernel.Operand{Buffer: b}
	}
	t, dim, heads, cache := n.length, n.Dim, n.Heads*n.Head, n.KVHeads*n.Head
	for l := range n.Layers {
		name := func(s string) string { return fmt.Sprintf("blk.%d.%s.weight", l, s) }
		take := func(s string, in, out int) matrix {
			return matrix{Weight: find(name(s)), out: uint32(out), in: uint32(in)}
		}
		n.layers = append(n.layers, layer{
			normAtt: find(name("attn_norm")), normFFN: find(name("ffn_norm")),
			q: take("attn_q", dim, heads), k: take("attn_k", dim, cache), v: take("attn_v", dim, cache), o: take("attn_output", heads, dim),
			gate: take("ffn_gate", dim, n.Hidden), up: take("ffn_up", dim, n.Hidden), down: take("ffn_down", n.Hidden, dim),
			activations: activations{
				in: room(t * dim), even: room(t * dim), heads: room(t * (heads + 2*cache)), seen: room(t * heads),
				middle: room(t * dim), even2: room(t * dim), g: room(t * n.Hidden), u: room(t * n.Hidden), product: room(t * n.Hidden),
			},
		})
	}
	n.embedding, n.norm = find("token_embd.weight"), find("output_norm.weight")
	n.classifier = matrix{Weight: n.embedding, out: uint32(n.Vocab), in: uint32(dim)}
	if !n.Shared {
		n.classifier.Weight = find("output.weight")
	}
	n.last, n.final, n.logits = room(t*dim), room(t*dim), room(t*n.Vocab)
	n.back = scratch{x: room(t * dim), even: room(t * dim), norm: room((t + 1) * dim), heads: room(t * (heads + 2*cache)),
		seen: room(t * heads), product: room(t * n.Hidden), gates: room(2 * t * n.Hidden)}
	n.ids, n.losses, n.turns = room(2*t*n.batch).Buffer, room(t+n.batch).Buffer, room(n.Head/2).Buffer
	if failed != nil {
		return fmt.Errorf("room to train: %w", failed)
	}
	v := make([]float32, n.Head/2)
	for i := range v {
		v[i] = float32(math.Pow(n.Base, -2*float64(i)/float64(n.Head)))
		if n.factors != nil {
			v[i] /= n.factors[i]
		}
	}
	p, err := binary.Append(nil, binary.LittleEndian, v)
	if err != nil {
		return err
	}
	return n.dev.Write(n.turns, 0, p)
}

// A Sequence has for each token the one that should follow, or -1 where that does not matter.
type Sequence struct{ Tokens, Next []int32 }

// Learn takes a step by a batch of sequences and returns their mean loss, in nats a token,
// before the step.
func (n *Network) Learn(batch []Sequence, r weights.Rule) (float64, error) {
	count, err := n.load(batch)
	if err != nil {
		return 0, err
	}
	for i, s := range batch {
		n.forward(i, len(s.Tokens))
		n.backward(i, len(s.Tokens), 1/float64(count))
		if err := n.submit(); err != nil {
			return 0, err
		}
	}
	return n.follow(batch, count, r)
}

// follow ends a step whose slopes are known.
func (n *Network) follow(batch []Sequence, count int, r weights.Rule) (float64, error) {
	n.Steps++
	n.cmds = append(n.cmds, n.learnt.Follow(n.Steps, r)...)
	if err := n.submit(); err != nil {
		return 0, err
	}
	return n.loss(batch, count)
}

// Loss returns the mean loss of a batch, in nats a token.
func (n *Network) Loss(batch []Sequence) (float64, error) {
	count, err := n.load(batch)
	if err != nil {
		return 0, err
	}
	for i, s := range batch {
		n.forward(i, len(s.Tokens))
	}
	if err := n.submit(); err != nil {
		return 0, err
	}
	return n.loss(batch, count)
}

// load writes the batch to the device and returns how many tokens matter.
func (n *Network) load(batch []Sequence) (count int, err error) {
	if len(batch) == 0 || len(batch) > n.batch {
		return 0, fmt.Errorf("a batch of %d sequences, want 1 to %d", len(batch), n.batch)
	}
	ids := make([]int32, 2*n.length*len(batch))
	for i, s := range batch {
		if len(s.Tokens) == 0 || len(s.Tokens) > n.length || len(s.Next) != len(s.Tokens) {
			return 0, fmt.Errorf("a sequence of %d tokens with %d to follow, want 1 to %d of both", len(s.Tokens), len(s.Next), n.length)
		}
		copy(ids[2*i*n.length:], s.Tokens)
		copy(ids[(2*i+1)*n.length:], s.Next)
		for _, id := range s.Next {
			if id >= 0 {
				count++
			}
		}
	}
	p, err := binary.Append(nil, binary.LittleEndian, ids)
	if err != nil {
		return 0, err
	}
	return max(count, 1), n.dev.Write(n.ids, 0, p)
}

// loss adds up what the sequences of the batch left.
func (n *Network) loss(batch []Sequence, count int) (float64, error) {
	p := make([]byte, 4*len(batch))
	if err := n.dev.Read(n.losses, uint64(4*n.length), p); err != nil {
		return 0, err
	}
	sum := 0.0
	for ; len(p) > 0; p = p[4:] {
		sum += float64(math.Float32frombits(binary.LittleEndian.Uint32(p)))
	}
	return sum / float64(count), nil
}

func at(b kernel.Buffer, off uint64) kernel.Operand { return kernel.Operand{Buffer: b, Offset: off} }

func bits(v float64) uint32 { return math.Float32bits(float32(v)) }

func (n *Network) submit() error {
	if len(n.cmds) == 0 {
		return nil
	}
	_, err := n.dev.Submit(n.cmds)
	n.cmds = n.cmds[:0]
	return err
}
