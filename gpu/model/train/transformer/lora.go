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

// A LoRAConfig describes an adapter of the given rank, whose output is scaled by Alpha/Rank.
type LoRAConfig struct {
	Rank  int
	Alpha float64
	Seed  uint64
}

func (t LoRAConfig) scale() float64 { return t.Alpha / float64(t.Rank) }

// A Base is the pretrained model in a job input.
type Base struct {
	Device llm.InputDevice
	Path   string
	File   *gguf.File
}

// Adapt returns a network that trains a LoRA adapter on every projection of a frozen base model. The base weights are
// held on the device as float32.
func Adapt(b Base, length, batch int, lora LoRAConfig) (*Network, error) {
	c, err := llm.ConfigOf(b.File)
	if err != nil {
		return nil, err
	}
	if lora.Rank <= 0 || lora.Rank > min(c.Dim, c.Hidden) {
		return nil, fmt.Errorf("invalid LoRA rank %d for a model of width %d", lora.Rank, c.Dim)
	}
	n := &Network{Config: c, dev: b.Device, length: length, batch: batch, lora: lora}
	if n.ropeFactors, err = llm.RoPEFactors(b.File, c); err != nil {
		return nil, err
	}
	var failed error
	if err := n.build(func(name string) weights.Weight {
		o, err := b.load(name)
		failed = errors.Join(failed, err)
		return weights.Weight{Value: o}
	}); err != nil || failed != nil {
		return nil, errors.Join(failed, err)
	}
	return n, n.attachLoRA(b)
}

// load puts a tensor on the device as float32.
func (b Base) load(name string) (o kernel.Operand, err error) {
	t, ok := b.File.Tensors[name]
	if !ok {
		return o, fmt.Errorf("model: %w: missing tensor %s", gguf.ErrFormat, name)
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

// matrices returns the projections of a layer by their GGUF names.
func (l *layer) matrices() map[string]*matrix {
	return map[string]*matrix{"attn_q": &l.q, "attn_k": &l.k, "attn_v": &l.v, "attn_output": &l.o,
		"ffn_gate": &l.gate, "ffn_up": &l.up, "ffn_down": &l.down}
}

// attachLoRA creates the trainable adapter weights, and loads the optional biases and QK norms of the base model.
func (n *Network) attachLoRA(b Base) error {
	var all []weights.Tensor
	n.eachMatrix(func(name string, w *matrix) {
		all = append(all, weights.Tensor{Name: name + ".weight.lora_a", In: int(w.in), Out: n.lora.Rank},
			// B starts at zero, so the adapted model initially equals the base.
			weights.Tensor{Name: name + ".weight.lora_b", In: n.lora.Rank, Out: int(w.out), Plain: true})
	})
	set, err := weights.New(n.dev, all)
	if err != nil {
		return err
	}
	if err := set.Init(n.lora.Seed, 1, 0); err != nil {
		return err
	}
	n.params = set
	var failed error
	alloc := func(words int) kernel.Operand {
		buf, err := n.dev.Alloc(4 * uint64(words))
		failed = errors.Join(failed, err)
		return kernel.Operand{Buffer: buf}
	}
	optional := func(name string) kernel.Operand {
		if _, ok := b.File.Tensors[name]; !ok {
			return kernel.Operand{}
		}
		o, err := b.load(name)
		failed = errors.Join(failed, err)
		return o
	}
	n.eachMatrix(func(name string, w *matrix) {
		w.loraA, w.loraB = set.Find(name+".weight.lora_a"), set.Find(name+".weight.lora_b")
		w.lowRank, w.bias = alloc(n.length*n.lora.Rank), optional(name+".bias")
	})
	for i := range n.layers {
		l := &n.layers[i]
		l.normQ.Value, l.normK.Value = optional(fmt.Sprintf("blk.%d.attn_q_norm.weight", i)),
			optional(fmt.Sprintf("blk.%d.attn_k_norm.weight", i))
		l.rawQ, l.rawK = alloc(n.length*n.Heads*n.Head), alloc(n.length*n.KVHeads*n.Head)
	}
	n.grad.rawQ, n.grad.rawK = alloc((n.length*n.Heads+1)*n.Head), alloc((n.length*n.KVHeads+1)*n.Head)
	n.grad.lowRank = alloc(n.length * n.lora.Rank)
	return failed
}

// eachMatrix visits the projections of all layers in a fixed order.
func (n *Network) eachMatrix(do func(name string, w *matrix)) {
	for i := range n.layers {
		all := n.layers[i].matrices()
		for _, name := range slices.Sorted(maps.Keys(all)) {
			do(fmt.Sprintf("blk.%d.%s", i, name), all[name])
		}
	}
}

// Adapter returns the trained adapter of a network created by Adapt.
func (n *Network) Adapter() (*lora.Adapter, error) {
	a := &lora.Adapter{Rank: n.lora.Rank, Alpha: n.lora.Alpha, Tensors: map[string]lora.Tensor{}}
	for _, t := range n.params.Tensors {
		data, err := n.params.Read(t)
		if err != nil {
			return nil, err
		}
		a.Tensors[t.Name] = lora.Tensor{Rows: t.Out, Columns: t.In, Data: data}
	}
	return a, nil
}
