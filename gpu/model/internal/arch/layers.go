package arch

import "slices"

// Sizes holds the dimensions that can differ between the layers of a model. Config holds the largest of each.
type Sizes struct{ Head, KVHeads, Hidden int }

func (c Config) uniformSizes() []Sizes {
	return slices.Repeat([]Sizes{{c.Head, c.KVHeads, c.Hidden}}, c.Layers)
}

// sizeLists holds the sizes that a file gives for each layer. A list is nil if the file gives one number.
type sizeLists struct{ kvHeads, hidden []int64 }

// takeList replaces a list with its largest entry, for readConfig, and returns the list.
func (md *metadata) takeList(key string) []int64 {
	list, _ := md.unread[key].([]int64)
	if len(list) == 0 {
		return nil
	}
	if md.unread[key] = slices.Max(list); md.unread["block_count"] != int64(len(list)) || slices.Min(list) <= 0 {
		md.refuse(key, "needs a positive entry for each layer")
	}
	return list
}

// readMixedLayers reads what only a family with MixedLayers has.
func (s *Spec) readMixedLayers(md *metadata, lists sizeLists) {
	head := md.int("attention.key_length_swa", s.Head)
	if s.LocalRoPE.rotated = head; head == 0 || head%2 != 0 || head > s.Head {
		md.refuse("attention.key_length_swa", "is %d, want an even number up to %d", head, s.Head)
	}
	expect(md, "attention.value_length_swa", int64(head))
	expect(md, "rope.dimension_count_swa", int64(head))
	if s.LayerEmbedding = md.int("embedding_length_per_layer_input", 0); s.LayerEmbedding > maxDimension/s.Layers {
		md.refuse("embedding_length_per_layer_input", "is out of range")
	}
	s.SharedKV = min(md.int("attention.shared_kv_layers", 0), s.Layers)
	for i := range s.Sizes {
		z := &s.Sizes[i]
		if s.Attention[i].Local {
			z.Head = head
		}
		if lists.hidden != nil {
			z.Hidden = int(lists.hidden[i])
		}
		if lists.kvHeads != nil {
			z.KVHeads = int(lists.kvHeads[i])
		}
		if from := s.KVSource(i); from < 0 || s.Sizes[from].KVHeads != z.KVHeads {
			md.refuse("attention.shared_kv_layers", "leaves layer %d without an earlier one of its kind", i)
		} else if s.Heads%z.KVHeads != 0 {
			md.refuse("attention.head_count_kv", "has %d, which does not divide %d heads", z.KVHeads, s.Heads)
		}
	}
}

// KVSource returns the layer whose keys and values a layer attends to. That is the layer itself, or for the last
// SharedKV layers the latest one of the same kind before them.
func (s *Spec) KVSource(layer int) int {
	from := min(layer, s.Layers-s.SharedKV-1)
	for from >= 0 && s.Attention[from].Local != s.Attention[layer].Local {
		from--
	}
	return from
}

// Divisible reports whether a layer needs only the previous layer's output, so that the model can be split into stages.
func (s *Spec) Divisible() bool { return s.SharedKV == 0 && s.LayerEmbedding == 0 }
