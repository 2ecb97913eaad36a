package transformer

import (
	"cmp"
	"errors"
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/decoder"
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
	// Kernels is the version of the kernel table that the device accepts. It affects the speed, and the results only in
	// that Precision needs kernel.GuardedVersion. With an earlier one, the layers compute in float32.
	Kernels kernel.Version
	// Precision is the arithmetic of the model's large linear layers, including its head.
	Precision kernel.Precision
	// HasAdapter says that training starts from an adapter. DPO then keeps a copy of it for its reference model.
	HasAdapter bool
}

// CheckPrecision returns an error if a version of the kernel table cannot train in the given precision.
func CheckPrecision(p kernel.Precision, v kernel.Version) error {
	if p == kernel.Int8Precision && !v.Has(kernel.GemmRotated) {
		return errors.New("fine-tuning in int8 needs version 7 of the kernel table; pass guest.KernelVersion()")
	}
	return nil
}

// Adapt returns a network that trains a LoRA adapter for a frozen base model, whose weights stay in their stored types
// on the device. The adapter covers attention, and the dense or shared feed-forward networks. Gradients pass through
// experts and their routers, which stay as they are.
func Adapt(b Base, length, batch int, lora LoRAConfig) (*Network, error) {
	return b.adapt(&Network{length: length, batch: batch, lora: lora})
}

// AdaptToPreferences returns a network that trains a LoRA adapter by direct preference optimization (DPO), with the
// frozen base model as the reference. A batch has up to the given number of pairs, each as the sequence with the chosen
// reply followed by the one with the rejected reply. Its loss is the mean over the pairs. A larger beta keeps the model
// closer to the reference. See Adapt for what the adapter covers.
func AdaptToPreferences(b Base, length, pairs int, lora LoRAConfig, beta float64) (*Network, error) {
	if !(beta > 0) {
		return nil, fmt.Errorf("DPO's beta is %v, want a positive number", beta)
	}
	return b.adapt(&Network{length: length, batch: 2 * pairs, lora: lora, beta: beta})
}

// adapt completes a network that has its options.
func (b Base) adapt(n *Network) (_ *Network, err error) {
	if n.spec, err = arch.Read(b.File); err != nil {
		return nil, err
	}
	n.Config, n.dev, n.kernels = llm.Config(n.spec.Config), b.Device, b.Kernels
	n.precision = b.Precision
	if n.lora.Rank <= 0 || n.lora.Rank > min(n.Dim, n.Hidden) {
		return nil, fmt.Errorf("invalid LoRA rank %d for a model of width %d", n.lora.Rank, n.Dim)
	}
	if n.weights, err = n.spec.Load(b.loader(), true, 0, n.Layers); err != nil {
		return nil, err
	}
	if err := n.spec.ReadRoPEFactors(b.File, n.length); err != nil {
		return nil, err
	}
	if err := n.attachLoRA(); err != nil {
		return nil, err
	}
	if b.HasAdapter && n.beta > 0 {
		if err := n.attachReference(); err != nil {
			return nil, err
		}
	}
	weightBytes := uint64(0)
	for _, t := range b.File.Tensors {
		weightBytes += t.Size
	}
	return n, n.allocate(keptBytesBeside(weightBytes))
}

// checkKernels returns an error if training the model needs a kernel that the device lacks.
func (n *Network) checkKernels() error {
	if n.spec.Experts > 0 && !n.kernels.Has(kernel.GemmExperts) {
		return errors.New("fine-tuning a mixture of experts needs version 7 of the kernel table; pass guest.KernelVersion()")
	}
	return cmp.Or(CheckPrecision(n.precision, n.kernels), n.spec.CheckKernels(n.kernels))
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

// attachLoRA creates the trainable adapter weights. As in peft, fused projections have one adapter: they share A, and
// each has its rows of B.
func (n *Network) attachLoRA() (err error) {
	var projections []*arch.Linear
	for i := range n.weights.Layers {
		projections = append(projections, n.weights.Layers[i].Projections()...)
	}
	factorsOf := func(w *arch.Linear) (a, b weights.Tensor) {
		// B starts at zero, so the adapted model initially equals the base.
		return weights.Tensor{Name: w.Source.Name + ".lora_a", In: w.Weight.Cols, Out: n.lora.Rank},
			weights.Tensor{Name: w.Source.Name + ".lora_b", In: n.lora.Rank, Out: w.Source.Rows, Plain: true}
	}
	var all []weights.Tensor
	for _, w := range projections {
		if w.Source.FirstRow == 0 {
			a, b := factorsOf(w)
			all = append(all, a, b)
		}
	}
	if n.params, err = weights.New(n.dev, all); err != nil {
		return err
	}
	n.adapter = decoder.Adapter{Factors: map[*arch.Linear]decoder.Factors{}, Scale: n.lora.scale()}
	for _, w := range projections {
		a, b := factorsOf(w)
		n.adapter.Factors[w] = decoder.Factors{A: n.parameter(a), B: n.parameter(b).Slice(w.Source.FirstRow, w.Weight.Rows)}
	}
	return n.params.Init(n.lora.Seed, 1, 0)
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

// AdapterLayout returns what converts the adapter to that of peft.
func (n *Network) AdapterLayout() lora.Layout { return n.spec.AdapterLayout() }
