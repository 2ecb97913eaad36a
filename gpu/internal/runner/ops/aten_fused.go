package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// The operators in this file are fused forms of patterns that would each take several passes over memory. The Python
// client substitutes them in the graphs that it traces. Package contract describes their arguments.

func layerOperators() []operator {
	return []operator{single("SwiGLU", swiGLU), {"SwiGLUBackward", swiGLUBackward}, single("Rotary", rotary),
		single("Round", roundToType), single("Check", check)}
}

// alike returns arguments that must have one shape, as float32.
func (c *call) alike(names ...string) (list []*value) {
	for _, name := range names {
		list = append(list, c.real(c.arg(name)))
		if shape := list[len(list)-1].Shape; !slices.Equal(shape, list[0].Shape) {
			abort.Errorf("shapes %v and %v do not match", list[0].Shape, shape)
		}
	}
	return list
}

func swiGLU(c *call) *value {
	in := c.alike("gate", "up")
	return c.InPlace(kernel.Command{Op: kernel.SwiGLU, M: 1, N: uint32(in[0].Len())}, in[0].Donate(), in[1])
}

func swiGLUBackward(c *call) []*value {
	in := c.alike("gate", "up", "gradient")
	command := kernel.Command{Op: kernel.SwiGLUBack, M: 1, N: uint32(in[0].Len())}
	both := c.Launch(command, append([]int{2}, in[0].Shape...), in...)
	return []*value{both.At(0, 0), both.At(0, 1)}
}

// rotary works in the order in which its input is stored, which spares the heads of attention a transposition.
func rotary(c *call) *value {
	x, tables := c.real(c.arg("input")), c.real(c.arg("tables"))
	if x.Rank() == 0 || x.Len() == 0 || x.Dim(-1)%2 != 0 || tables.Rank() != x.Rank()+1 || tables.Dim(0) != 2 {
		abort.Errorf("shapes %v and %v do not match", x.Shape, tables.Shape)
	}
	order := x.StorageOrder()
	stored := c.Dense(x.Transpose(order...))
	both := []int{0}
	for _, axis := range order {
		both = append(both, 1+axis)
	}
	tables = tables.Expand(append([]int{2}, x.Shape...)).Transpose(both...)
	rotate := c.rotateByCopies
	if c.Kernels.Has(kernel.Rotary) {
		rotate = c.rotateFused
	}
	back := tabulate(len(order), func(axis int) int { return slices.Index(order, axis) })
	return rotate(stored, tables).Transpose(back...)
}

// rotateFused takes the axes from the first to the last along which the tables vary as the kernel's positions.
func (c *call) rotateFused(x, tables *value) *value {
	distinct := tables.Compact()
	first, end := 0, x.Rank()-1
	for first < end && distinct.Dim(1+first) == 1 {
		tables = tables.Slice(1+first, 0, 1, 1)
		first++
	}
	for first < end && distinct.Dim(end) == 1 {
		tables = tables.Slice(end, 0, 1, 1)
		end--
	}
	count := func(axes []int) uint32 { return uint32(array.Count(axes)) }
	command := kernel.Command{
		Op: kernel.Rotary, M: count(x.Shape[:first]), N: count(x.Shape[first:end]), K: count(x.Shape[end : x.Rank()-1]),
		L: uint32(x.Dim(-1)),
	}
	return c.Launch(command, x.Shape, x, tables)
}

// rotateByCopies gives the bits of rotateFused with version 6 of the kernel table.
func (c *call) rotateByCopies(x, tables *value) *value {
	half := x.Dim(-1) / 2
	rows := c.Reshape(x, x.Len()/x.Dim(-1), 2*half)
	swapped := c.Empty(array.Float32, rows.Shape...)
	c.CopyInto(swapped.Slice(1, 0, half, 1), rows.Slice(1, half, half, 1))
	c.CopyInto(swapped.Slice(1, half, half, 1), rows.Slice(1, 0, half, 1))
	return c.Express(x0.Mul(x2).Add(x1.Mul(x3)), x, c.Reshape(swapped, x.Shape...).Donate(),
		tables.At(0, 0), tables.At(0, 1))
}
