package transformer

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/decoder"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/train/weights"
)

// A frozenAdapter has the layout of the trained adapter, in a buffer that gets no gradients.
type frozenAdapter struct {
	decoder.Adapter
	weights.Region
}

// attachReference allocates the frozen copy of the adapter that DPO's reference model uses.
func (n *Network) attachReference() (err error) {
	values, _ := n.params.State()
	r := &frozenAdapter{
		decoder.Adapter{Factors: map[*arch.Linear]decoder.Factors{}, Scale: n.adapter.Scale},
		weights.Region{Name: "reference", Bytes: values.Bytes},
	}
	if r.Buffer, err = n.dev.Alloc(r.Bytes); err != nil {
		return fmt.Errorf("allocate the reference's adapter: %w", err)
	}
	for projection, f := range n.adapter.Factors {
		f.A.Buffer, f.B.Buffer = r.Buffer, r.Buffer
		r.Factors[projection] = f
	}
	n.reference = r
	return nil
}

// SetAdapter replaces the initial values of a network from Adapt or AdaptToPreferences by an adapter of the same rank.
// The projections that the adapter lacks keep their initial values, which do not yet change the model's output.
func (n *Network) SetAdapter(a *lora.Adapter) error {
	otherFactor := strings.NewReplacer(".lora_a", ".lora_b", ".lora_b", ".lora_a")
	for _, name := range slices.Sorted(maps.Keys(a.Tensors)) {
		given := a.Tensors[name]
		i := slices.IndexFunc(n.params.Tensors, func(t weights.Tensor) bool {
			return t.Name == name && t.Out == given.Rows && t.In == given.Columns
		})
		if _, paired := a.Tensors[otherFactor.Replace(name)]; i < 0 || !paired {
			return fmt.Errorf("adapter: %w: tensor %.80q fits no projection of this model; give the model that it was made for",
				lora.ErrFormat, name)
		}
		err := n.params.Write(n.params.Tensors[i], 0, given.Data)
		if err == nil && n.reference != nil {
			err = n.dev.Write(n.reference.Buffer, n.params.Find(name).Value.Offset, given.Data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// State returns the buffers that determine all later steps, together with Steps.
func (n *Network) State() []weights.Region {
	values, moments := n.params.State()
	if n.reference == nil {
		return []weights.Region{values, moments}
	}
	return []weights.Region{values, moments, n.reference.Region}
}

// Parameters lists the trained tensors, in their order in the buffers of State.
func (n *Network) Parameters() []weights.Tensor { return n.params.Tensors }
