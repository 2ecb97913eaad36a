package ops

import (
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

func linearOperators() []operator {
	return []operator{single("MatMul", linear), single("Gemm", gemm), single("Einsum", einsum)}
}

// activate applies an activation that could not be part of a kernel's epilogue.
func (c *call) activate(x *value, flag uint16) *value {
	switch flag {
	case kernel.FlagReLU:
		return c.apply(relu, x)
	case kernel.FlagGELU:
		return c.Unary(kernel.GELUOf, x, 0, 0)
	case kernel.FlagSiLU:
		return c.Unary(kernel.SwishOf, x, 0, 0)
	}
	return x
}

// matmul multiplies as NumPy does, so either operand may be a vector.
func (c *call) matmul(a, b *value) *value {
	switch {
	case a.Rank() == 1 && b.Rank() == 1:
		return c.matmul(a.Unsqueeze(0), b).At(0, 0)
	case a.Rank() == 1:
		return c.matmul(a.Unsqueeze(0), b).At(-2, 0)
	case b.Rank() == 1:
		return c.matmul(a, b.Unsqueeze(1)).At(-1, 0)
	case a.Type.IsFloat():
		return c.MatMul(a, b, machine.Epilogue{})
	case a.Dim(-1) != b.Dim(-2):
		abort.Errorf("cannot multiply shapes %v and %v", a.Shape, b.Shape)
	}
	terms := c.mul(a.Unsqueeze(a.Rank()), b.Unsqueeze(b.Rank()-2))
	return c.sum(terms, 1<<terms.Axis(-2)).At(-2, 0)
}

// layerProduct returns the left operand and the epilogue with which a matmul computes alpha·a×b in the session's
// precision. Batches of matrices on the right, as in attention, stay in float32.
func (c *call) layerProduct(a, b *value, alpha float32) (*value, machine.Epilogue) {
	if b.Rank() == 2 {
		if scaled := c.layerKernel(a, b); scaled != 0 {
			return c.scale(a, float64(alpha)), machine.Epilogue{Scaled: scaled}
		}
	}
	return a, machine.Epilogue{Alpha: alpha}
}

// affine computes activation(alpha·a×b + bias), in one kernel if the shapes allow. The bias may be nil.
func (c *call) affine(a, b, bias *value, alpha float32) *value {
	if a.Type.IsFloat() && a.Rank() > 1 && b.Rank() > 1 && alpha != 0 &&
		(bias == nil || slices.Equal(bias.Shape, b.Shape[b.Rank()-1:])) {
		a, e := c.layerProduct(a, b, alpha)
		e.Bias = bias
		if e.Scaled != 0 {
			return c.activate(c.MatMul(a, b, e).Donate(), c.Activation)
		}
		e.Activation = c.Activation
		return c.MatMul(a, b, e)
	}
	y := c.matmul(a, b)
	if alpha != 1 {
		y = c.mul(y, c.like(y, float64(alpha)))
	}
	if bias != nil {
		y = c.add(y.Donate(), bias)
	}
	return c.activate(y.Donate(), c.Activation)
}

func linear(c *call) *value { return c.affine(c.in(0), c.in(1), c.optional(2), 1) }

func gemm(c *call) *value {
	a, b, bias := c.in(0), c.in(1), c.optional(2)
	if c.flag("transA") {
		a = a.Transpose(1, 0)
	}
	if c.flag("transB") {
		b = b.Transpose(1, 0)
	}
	if beta := c.Float("beta", 1); bias != nil && beta != 1 {
		bias = c.mul(bias, c.like(bias, float64(beta)))
	}
	return c.affine(a, b, bias, c.Float("alpha", 1))
}

// A term is an operand of Einsum with one label for each axis.
type term struct {
	*value
	labels []byte
}

// ellipsis is the label of the first axis that "..." can stand for. Its successors are above every letter.
const ellipsis = 128

// expandEllipsis replaces "..." by the labels of the last n broadcast axes.
func expandEllipsis(labels string, n int) []byte {
	before, after, found := strings.Cut(labels, "...")
	out := []byte(before)
	for i := array.MaxRank - n; found && i < array.MaxRank; i++ {
		out = append(out, byte(ellipsis+i))
	}
	return append(out, after...)
}

// parseEinsum labels the inputs, and returns the labels of the result.
func (c *call) parseEinsum() (terms []term, result []byte) {
	left, right, explicit := strings.Cut(strings.ReplaceAll(c.Text("equation", ""), " ", ""), "->")
	broadcast := 0
	for i, labels := range strings.Split(left, ",") {
		x := c.in(i)
		n := x.Rank() - len(labels) + len("...")
		if strings.Contains(labels, "...") {
			broadcast = max(broadcast, n)
		}
		if terms = append(terms, term{x, expandEllipsis(labels, n)}); len(terms[i].labels) != x.Rank() {
			abort.Errorf("labels %q do not match shape %v", labels, x.Shape)
		}
	}
	if !explicit {
		right = "..."
		for letter := 'A'; letter <= 'z'; letter++ {
			if strings.Count(left, string(letter)) == 1 {
				right += string(letter)
			}
		}
	}
	return terms, expandEllipsis(right, broadcast)
}

// diagonals removes repeated labels from a term.
func (c *call) diagonals(t term) term {
	for i, label := range t.labels {
		if j := slices.Index(t.labels, label); j < i {
			x, n := t.Move(i, 0).Move(j+1, 0), t.Dim(i)
			x = c.Reshape(x, append([]int{n * n}, x.Shape[2:]...)...).Slice(0, 0, n, n+1)
			return c.diagonals(term{x.Move(0, j), slices.Delete(slices.Clone(t.labels), i, i+1)})
		}
	}
	return t
}

// arrange sums over the labels of t that are not wanted, and orders the rest. Missing labels get axes of length 1.
func (c *call) arrange(t term, wanted []byte) *value {
	x, labels := t.value, slices.Clone(t.labels)
	for axis, label := range slices.Backward(t.labels) {
		if !slices.Contains(wanted, label) {
			x, labels = c.sum(x, 1<<axis).At(axis, 0), slices.Delete(labels, axis, axis+1)
		}
	}
	for _, label := range wanted {
		if !slices.Contains(labels, label) {
			x, labels = x.Unsqueeze(x.Rank()), append(labels, label)
		}
	}
	return x.Transpose(tabulate(len(wanted), func(i int) int { return slices.Index(labels, wanted[i]) })...)
}

// contract multiplies two terms by one batched matmul, and sums over the labels that are not needed later.
func (c *call) contract(a, b term, needed []byte) term {
	filter := func(t, other term, shared, kept bool) []byte {
		return slices.DeleteFunc(slices.Clone(t.labels), func(label byte) bool {
			return slices.Contains(other.labels, label) != shared || slices.Contains(needed, label) != kept
		})
	}
	batch, inner := filter(a, b, true, true), filter(a, b, true, false)
	rows, columns := filter(a, b, false, true), filter(b, a, false, true)
	x, y := c.arrange(a, slices.Concat(batch, rows, inner)), c.arrange(b, slices.Concat(batch, inner, columns))
	flatten := func(v *value, split int) *value {
		rest := v.Shape[len(batch):]
		matrix := []int{array.Count(rest[:split]), array.Count(rest[split:])}
		return c.Reshape(v, slices.Concat(v.Shape[:len(batch)], matrix)...)
	}
	z := c.matmul(flatten(x, len(rows)), flatten(y, len(inner)))
	shape := slices.Concat(z.Shape[:len(batch)], x.Shape[len(batch):][:len(rows)], y.Shape[len(batch)+len(inner):])
	return term{c.Reshape(z, shape...), slices.Concat(batch, rows, columns)}
}

func einsum(c *call) *value {
	terms, result := c.parseEinsum()
	t := c.diagonals(terms[0])
	for i := 1; i < len(terms); i++ {
		needed := slices.Clone(result)
		for _, later := range terms[i+1:] {
			needed = append(needed, later.labels...)
		}
		t = c.contract(t, c.diagonals(terms[i]), needed)
	}
	return c.arrange(t, result)
}
