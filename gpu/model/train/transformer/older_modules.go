package transformer

// Older finetune modules lay out their activations in other ways. The functions in this file bound what they allocate,
// so that a client can still ask for enough device memory for them. Those modules train only dense attention models.

// ScratchBytes returns the memory that the activations and their gradients have now. It also returns a bound for a
// module that keeps all of them for one sequence of the greatest length.
func (n *Network) ScratchBytes() (now, unbatched uint64) {
	const tile = 4 << 20 // dequantised weights
	heads, kvDim := n.Heads*n.Head, n.KVHeads*n.Head
	perLayer := n.keptWordsOfLayer() + 3*n.Dim + n.Hidden
	rest := n.Vocab + 5*n.Dim + 3*heads + 3*kvDim + 3*n.Hidden + n.lora.Rank
	return n.arena.Bytes(), tile + 4*uint64(n.length+1)*(uint64(n.Layers)*uint64(perLayer)+uint64(rest))
}

// FixedLayoutBytes returns a bound for a module that runs the same passes as this network, but gives every tensor
// its own memory.
func (n *Network) FixedLayoutBytes() uint64 {
	rows, layers := uint64(n.capacity()), uint64(n.Layers)
	heads, kvDim := n.Heads*n.Head, n.KVHeads*n.Head
	inputs, layer := 4*layers*rows*uint64(n.Dim), 4*rows*uint64(n.keptWordsOfLayer())
	kept := inputs + layer*min(layers, max(1, (maxKeptBytes-min(maxKeptBytes, inputs))/layer))

	perToken := 7*n.Dim + 4*n.Hidden + 7*heads + 10*kvDim + n.lora.Rank + 2
	if n.spec.ValueNorm {
		perToken += 8*kvDim + 2*(n.Layers+1)*n.spec.LayerEmbedding
	}
	const queryTile = 128
	for _, a := range n.spec.Attention {
		if n.spec.AttnSoftCap != 0 || a.Window > 0 && a.Window < n.length {
			perToken += 3*heads + 2*kvDim + 3*queryTile*n.Heads
			break
		}
	}
	logits := 4 * min(rows, uint64(n.logitRows())) * uint64(n.Vocab)
	if n.spec.LogitSoftCap != 0 {
		logits *= 2
	}
	const rest = 32 << 20 // for dequantized weights and for alignment
	return kept + logits + 4*rows*uint64(perToken) + rest
}

// keptWordsOfLayer returns the words that those modules keep for one token in one layer, apart from its input.
func (n *Network) keptWordsOfLayer() int {
	const projections = 7
	heads, kvDim, first := n.Heads*n.Head, n.KVHeads*n.Head, &n.weights.Layers[0]
	words := n.Dim + 2*heads + 2*kvDim + 2*n.Hidden + projections*n.lora.Rank
	if first.QNorm.Exists() || first.KNorm.Exists() {
		words += heads + kvDim
	}
	if first.PostAttnNorm.Exists() {
		words += 2 * n.Dim
	}
	if n.spec.ValueNorm {
		words += kvDim + n.spec.LayerEmbedding + n.Dim
	}
	return words
}
