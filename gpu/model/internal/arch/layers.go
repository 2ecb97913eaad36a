package arch

import "slices"

// Sizes holds the dimensions that can differ between the layers of a model. Config holds the largest of each.
type Sizes struct{ Head, KVHeads, Hidden int }

func (c Config) uniformSizes() []Sizes {
	return slices.Repeat([]Sizes{{c.Head, c.KVHeads, c.Hidden}}, c.Layers)
}

// sizeLists holds the sizes that a file gives for each layer. A list is nil if the file gives one number.
type sizeLists struct{ kvHeads, hidden []int64 }

// takeList returns the value of a key if that is a list with an entry for each layer. It leaves the largest entry in
// its place, because readConfig expects one number.
func (md *metadata) takeList(key string) []int64 {
	list, _ := md.unread[key].([]int64)
	if len(list) == 0 {
		return nil
	}
	md.unread[key] = slices.Max(list)
	if md.unread["block_count"] != int64(len(list)) || slices.Min(list) <= 0 {
		md.refuse(key, "needs a positive entry for each layer")
	}
	return list
}

// readSizesByLayer reads what only a family with SizesByLayer has.
func (s *Spec) readSizesByLayer(md *metadata, lists sizeLists) {
	localHead := s.readLocalHead(md)
	s.LayerEmbedding = md.int("embedding_length_per_layer_input", 0)
	if s.LayerEmbedding > maxDimension/s.Layers {
		md.refuse("embedding_length_per_layer_input", "is out of range")
	}
	s.SharedKV = min(md.int("attention.shared_kv_layers", 0), s.Layers)
	for i := range s.Sizes {
		z := &s.Sizes[i]
		if s.Attention[i].Local {
			z.Head = localHead
		}
		if lists.hidden != nil {
			z.Hidden = int(lists.hidden[i])
		}
		if lists.kvHeads != nil {
			z.KVHeads = int(lists.kvHeads[i])
		}
		s.checkKVHeads(md, i)
	}
}

// readLocalHead returns the size of a head in the layers with a sliding window, where RoPE rotates all of it.
func (s *Spec) readLocalHead(md *metadata) int {
	head := md.int("attention.key_length_swa", s.Head)
	if head == 0 || head%2 != 0 || head > s.Head {
		md.refuse("attention.key_length_swa", "is %d, want an even number up to %d", head, s.Head)
	}
	md.expect("attention.value_length_swa", int64(head))
	md.expect("rope.dimension_count_swa", int64(head))
	s.LocalRoPE.rotated = head
	return head
}

// checkKVHeads refuses a layer whose KV heads fit neither its queries nor the layer whose KV cache it uses.
func (s *Spec) checkKVHeads(md *metadata, layer int) {
	kvHeads, source := s.Sizes[layer].KVHeads, s.KVSource(layer)
	switch {
	case source < 0 || s.Sizes[source].KVHeads != kvHeads:
		md.refuse("attention.shared_kv_layers", "leaves layer %d without an earlier one of its kind", layer)
	case s.Heads%kvHeads != 0:
		md.refuse("attention.head_count_kv", "has %d, which does not divide %d heads", kvHeads, s.Heads)
	}
}

// KVSource returns the layer whose keys and values a layer attends to, or -1 if there is none. Most layers have their
// own. Each of the last SharedKV layers uses the latest layer before those that is of its kind, local or global.
func (s *Spec) KVSource(layer int) int {
	lastWithOwn := s.Layers - s.SharedKV - 1
	source := min(layer, lastWithOwn)
	for source >= 0 && s.Attention[source].Local != s.Attention[layer].Local {
		source--
	}
	return source
}

// Divisible reports whether a layer needs only the previous layer's output, so that the model can be split into stages.
func (s *Spec) Divisible() bool { return s.SharedKV == 0 && s.LayerEmbedding == 0 }
