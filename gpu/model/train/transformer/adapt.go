package transformer

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/train/weights"
)

// Thin says how an adapter is made: of matrices of so many rows, whose product counts
// Alpha/Rank.
type Thin struct {
	Rank  int
	Alpha float64
	Seed  uint64
}

func (t Thin) scale() float64 { return t.Alpha / float64(t.Rank) }

// A Base is a model in an input.
type Base struct {
	Device llm.InputDevice
	Path   string
	File   *gguf.File
}

// Adapt returns a network with a model's weights, which stay as they are; what learns is an
// adapter for the matrices of its layers. The weights are on the device as numbers of 32 bits.
func Adapt(b Base, length, batch int, thin Thin) (*Network, error) {
	c, err := llm.ConfigOf(b.File)
	if err != nil {
		return nil, err
	}
	if thin.Rank <= 0 || thin.Rank > min(c.Dim, c.Hidden) {
		return nil, fmt.Errorf("an adapter of rank %d for a model of width %d", thin.Rank, c.Dim)
	}
	n := &Network{Config: c, dev: b.Device, length: length, batch: batch, thin: thin}
	if n.factors, err = llm.RoPEFactors(b.File, c); err != nil {
		return nil, err
	}
	var failed error
	if err := n.build(func(name string) weights.Weight {
		o, err := b.take(name)
		failed = errors.Join(failed, err)
		return weights.Weight{Value: o}
	}); err != nil || failed != nil {
		return nil, errors.Join(failed, err)
	}
	return n, n.adapt(b)
}

// take puts a tensor on the device as numbers.
func (b Base) take(name string) (o kernel.Operand, err error) {
	t, ok := b.File.Tensors[name]
	if !ok {
		return o, fmt.Errorf("model: %w: it has no tensor %s", gguf.ErrFormat, name)
	}
	if t.Type == gguf.F32 && !t.Apart {
		o.Buffer, err = b.Device.FromInput(b.Path, t.Offset, t.Size)
		return o, err
	}
	size := uint64(4)
	for _, d := range t.Shape {
		size *= d
	}
	if o.Buffer, err = b.Device.Alloc(size); err != nil {
		return o, err
	}
	return o, b.File.Stream(t, kernel.F32, func(off uint64, p []byte) error { return b.Device.Write(o.Buffer, off, p) })
}

// matrices names those of a layer as GGUF does.
func (l *layer) matrices() map[string]*matrix {
	return map[string]*matrix{"attn_q": &l.q, "attn_k": &l.k, "attn_v": &l.v, "attn_output": &l.o,
		"ffn_gate": &l.gate, "ffn_up": &l.up, "ffn_down": &l.down}
}

// adapt gives each matrix what learns, and the parts that only some models have.
func (n *Network) adapt(b Base) error {
	var all []weights.Tensor
	n.each(func(name string, w *matrix) {
		all = append(all, weights.Tensor{Name: name + ".weight.lora_a", In: int(w.in), Out: n.thin.Rank},
			weights.Tensor{Name: name + ".weight.lora_b", In: n.thin.Rank, Out: int(w.out), Plain: true}) // zero, so that it begins as the model is
	})
	set, err := weights.New(n.dev, all)
	if err != nil {
		return err
	}
	if err := set.Draw(n.thin.Seed, 1, 0); err != nil {
		return err
	}
	n.learnt = set
	var failed error
	room := func(words int) kernel.Operand {
		buf, err := n.dev.Alloc(4 * uint64(words))
		failed = errors.Join(failed, err)
		return kernel.Operand{Buffer: buf}
	}
	perhaps := func(name string) kernel.Operand {
		if _, ok := b.File.Tensors[name]; !ok {
			return kernel.Operand{}
		}
		o, err := b.take(name)
		failed = errors.Join(failed, err)
		return o
	}
	n.each(func(name string, w *matrix) {
		w.down, w.up = set.Find(name+".weight.lora_a"), set.Find(name+".weight.lora_b")
		w.low, w.bias = room(n.length*n.thin.Rank), perhaps(name+".bias")
	})
	for i := range n.layers {
		l := &n.layers[i]
		l.normQ.Value, l.normK.Value = perhaps(fmt.Sprintf("blk.%d.attn_q_norm.weight", i)), perhaps(fmt.Sprintf("blk.%d.attn_k_norm.weight", i))
		l.rawQ, l.rawK = room(n.length*n.Heads*n.Head), room(n.length*n.KVHeads*n.Head)
	}
	n.back.rawQ, n.back.rawK = room((n.length*n.Heads+1)*n.Head), room((n.length*n.KVHeads+1)*n.Head)
	n.back.low = room(n.length * n.thin.Rank)
	return failed
}

// each goes through the matrices of all layers, always in the same order.
func (n *Network) each(do func(name string, w *matrix)) {
	for i := range n.layers {
		all := n.layers[i].matrices()
		for _, name := range slices.Sorted(maps.Keys(all)) {
			do(fmt.Sprintf("blk.%d.%s", i, name), all[name])
		}
	}
}

// Adapter returns what a network from Adapt has learnt.
func (n *Network) Adapter() (*lora.Adapter, error) {
	a := &lora.Adapter{Rank: n.thin.Rank, Alpha: n.thin.Alpha, Tensors: map[string]lora.Tensor{}}
	for _, t := range n.learnt.Tensors {
		data, err := n.learnt.Read(t)
		if err != nil {
			return nil, err
		}
		a.Tensors[t.Name] = lora.Tensor{Rows: t.Out, Columns: t.In, Data: data}
	}
	return a, nil
}
