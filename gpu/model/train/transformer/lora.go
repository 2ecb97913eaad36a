package transformer

import (
	"cmp"
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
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
	Path   string // for a split model, the path of its first part
	File   *gguf.File
	// Kernels is the version of the kernel table that the device accepts. It affects the speed, but not the results.
	Kernels kernel.Version
}

// Adapt returns a network that trains a LoRA adapter on every projection of a frozen base model. The base weights stay
// in their stored types on the device.
func Adapt(b Base, length, batch int, lora LoRAConfig) (*Network, error) {
	s, err := arch.Read(b.File)
	if err != nil {
		return nil, err
	}
	if s.Experts > 0 || s.LinearAttention {
		return nil, fmt.Errorf("model: %w: a mixture of experts or a model with linear attention supports inference only; "+
			"train a dense attention model", gguf.ErrFormat)
	}
	c := llm.Config(s.Config)
	if lora.Rank <= 0 || lora.Rank > min(c.Dim, c.Hidden) {
		return nil, fmt.Errorf("invalid LoRA rank %d for a model of width %d", lora.Rank, c.Dim)
	}
	w, err := s.Load(b.loader(), true, 0, s.Layers)
	if err = cmp.Or(err, s.ReadRoPEFactors(b.File, length)); err != nil {
		return nil, err
	}
	n := &Network{Config: c, spec: s, dev: b.Device, kernels: b.Kernels, length: length, batch: batch, lora: lora}
	n.bindFrozen(w)
	if err := n.attachLoRA(); err != nil {
		return nil, err
	}
	return n, n.allocate()
}

// loader returns a loader that maps each part of the model up to the end of its last tensor.
func (b Base) loader() *tensor.Loader {
	ld := &tensor.Loader{Device: b.Device, File: b.File}
	for _, t := range b.File.Tensors {
		if t.Apart {
			continue
		}
		for len(ld.Parts) <= t.Split {
			ld.Parts = append(ld.Parts, tensor.Part{Path: llm.PartPath(b.Path, len(ld.Parts))})
		}
		ld.Parts[t.Split].Size = max(ld.Parts[t.Split].Size, t.Offset+t.Size)
	}
	return ld
}

// bindFrozen gives the network the weights of its base model.
func (n *Network) bindFrozen(w arch.Weights) {
	frozen := func(t tensor.Tensor) weights.Weight { return weights.Weight{Value: t.Operand} }
	take := func(l arch.Linear) matrix {
		return matrix{
			Weight: frozen(l.Weight), out: uint32(l.Weight.Rows), in: uint32(l.Weight.Cols), bias: l.Bias.Operand,
			source: l.Source,
		}
	}
	n.embedding, n.norm, n.lmHead = frozen(w.Embedding), frozen(w.OutputNorm), take(w.LMHead)
	n.perLayer = layerEmbeddings{table: w.PerLayer.Table, norm: w.PerLayer.Norm, projection: take(w.PerLayer.Projection)}
	for i, l := range w.Layers {
		n.layers = append(n.layers, layer{
			normAtt: frozen(l.AttnNorm), normFFN: frozen(l.FFNNorm),
			normQ: l.QNorm, normK: l.KNorm, postAtt: l.PostAttnNorm, postFFN: l.PostFFNNorm,
			q: take(l.Q), k: take(l.K), v: take(l.V), o: take(l.Out), gate: take(l.Gate), up: take(l.Up), down: take(l.Down),
			inputGate: take(l.InputGate), inputOut: take(l.InputOut), postInput: l.PostInputNorm, outputScale: l.OutputScale,
		})
		if own, source := &n.layers[i], &n.layers[n.spec.KVSource(i)]; source != own {
			source.shared = cmp.Or(source.shared, new(sharedKV))
			own.shared = source.shared
		} else if n.spec.MixedLayers {
			own.normV.Cols = n.spec.Sizes[i].Head
		}
	}
}

// attachLoRA creates the trainable adapter weights. As in peft, fused projections have one adapter: they share A, and
// each has its rows of B.
func (n *Network) attachLoRA() error {
	var all []weights.Tensor
	n.eachMatrix(func(_ int, w *matrix) {
		if s := w.source; s.FirstRow == 0 {
			all = append(all, weights.Tensor{Name: s.Name + ".lora_a", In: int(w.in), Out: n.lora.Rank},
				// B starts at zero, so the adapted model initially equals the base.
				weights.Tensor{Name: s.Name + ".lora_b", In: n.lora.Rank, Out: s.Rows, Plain: true})
		}
	})
	set, err := weights.New(n.dev, all)
	if err != nil {
		return err
	}
	if err := set.Init(n.lora.Seed, 1, 0); err != nil {
		return err
	}
	n.params = set
	n.eachMatrix(func(index int, w *matrix) {
		b, first := set.Find(w.source.Name+".lora_b"), w.source.FirstRow
		w.index, w.loraA = index, set.Find(w.source.Name+".lora_a")
		w.loraB = weights.Weight{Value: row(b.Value, first, n.lora.Rank), Slope: row(b.Slope, first, n.lora.Rank)}
	})
	numbers := make([]int32, kernel.ChainLength)
	for i := range numbers {
		numbers[i] = int32(i)
	}
	alloc := tensor.Allocator{Device: n.dev}
	rows := alloc.New(kernel.ChainLength, 1).As(kernel.I32)
	if n.rowNumbers = rows.Operand; alloc.Err != nil {
		return alloc.Err
	}
	return tensor.Write(n.dev, rows, numbers)
}

// eachMatrix visits the projections of all layers. Their order determines the adapter's initial values.
func (n *Network) eachMatrix(do func(index int, w *matrix)) {
	for i := range n.layers {
		l := &n.layers[i]
		for index, w := range [projections]*matrix{&l.k, &l.o, &l.q, &l.v, &l.down, &l.gate, &l.up} {
			if w.exists() {
				do(index, w)
			}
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
