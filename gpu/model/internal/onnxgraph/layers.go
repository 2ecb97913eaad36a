package onnxgraph

import "math"

// Projection applies PyTorch's Linear module of the given name without a bias.
func (b *Builder) Projection(x Value, name string, in, out int) Value {
	return b.Op("MatMul", x, b.Op("Transpose", b.Weight(name+".weight", out, in)))
}

// Linear applies PyTorch's Linear module of the given name.
func (b *Builder) Linear(x Value, name string, in, out int) Value {
	return b.Op("Add", b.Projection(x, name, in, out), b.Weight(name+".bias", out))
}

// LayerNorm applies PyTorch's LayerNorm module of the given name.
func (b *Builder) LayerNorm(x Value, name string, width int, epsilon float32) Value {
	weight, bias := name+".weight", name+".bias"
	if b.Has(name + ".gamma") { // Checkpoints that were converted from TensorFlow keep its names.
		weight, bias = name+".gamma", name+".beta"
	}
	return b.Op("LayerNormalization", x, b.Weight(weight, width), b.Weight(bias, width), Float("epsilon", epsilon))
}

// Attention computes multi-head attention over tensors of shape [batch, tokens, width]. The bias is added to the
// scores, unless it is empty.
func (b *Builder) Attention(q, k, v, bias Value, width, heads int) Value {
	split := func(x Value, perm ...int) Value {
		return b.Op("Transpose", b.Op("Reshape", x, b.Indices(0, 0, heads, width/heads)), Ints("perm", perm...))
	}
	scores := b.Op("MatMul", split(q, 0, 2, 1, 3), split(k, 0, 2, 3, 1))
	scores = b.Op("Mul", scores, b.Scalar(float32(1/math.Sqrt(float64(width/heads)))))
	if bias != "" {
		scores = b.Op("Add", scores, bias)
	}
	mixed := b.Op("MatMul", b.Op("Softmax", scores, Int("axis", -1)), split(v, 0, 2, 1, 3))
	return b.Op("Reshape", b.Op("Transpose", mixed, Ints("perm", 0, 2, 1, 3)), b.Indices(0, 0, width))
}
