package ops

import (
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/graph"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// halfAttribute marks a node whose products may compute in 16 bits: a layer, an attention or a convolution.
const halfAttribute = "half"

// AsksForHalf reports whether g has a node that may compute in 16 bits.
func AsksForHalf(g *graph.Graph) (found bool) {
	g.Walk(func(n *graph.Node) { found = found || n.Int(halfAttribute, 0) != 0 })
	return found
}

// layerKernel returns the block-scaled kernel for the product of a layer's input with a matrix, or zero for float32.
// It must be called once for each product; see TakesInt8. A step of decoding has one token in each sequence, and is
// bound by the time to read the weights, so it gains nothing from 16 bits.
func (c *call) layerKernel(a, b *value) kernel.Op {
	isDecoding := a.Rank() > 2 && a.Dim(-2) == 1
	suitsHalf := c.asksForHalf && !isDecoding && machine.SuitsHalf(a, b)
	switch {
	case c.TakesInt8(array.Count(a.Shape[:a.Rank()-1]), b, suitsHalf):
		return kernel.GemmRotated
	case suitsHalf && c.HasHalf():
		return kernel.GemmHalf
	}
	return 0
}

// convKernel is like layerKernel for the matmuls of a convolution.
func (c *call) convKernel(command kernel.Command) kernel.Op {
	if !c.asksForHalf || !c.HasHalf() {
		return 0
	}
	return machine.ConvKernel(command)
}

// With more than smallImageOnGPU pixels, the tiles of one image keep a large GPU busy.
const smallImageOnGPU = 1 << 14

// convolveInHalf runs a Conv2D command as matmuls in 16 bits. Each window is quantized alone, so the division into
// products changes no bit.
func (c *call) convolveInHalf(command kernel.Command, shape []int, x, filters, bias *value) *value {
	var y *value
	w, one, fewPixels := command.Window(), [2]int{1, 1}, smallImage
	if c.GPU {
		fewPixels = smallImageOnGPU
	}
	if w.Kernel == one && w.Stride == one && command.L == 1 && array.Count(shape[2:]) > fewPixels {
		y = c.mixChannels(c.Reshape(filters, filters.Dim(0), filters.Dim(1)), x, kernel.GemmHalf)
	} else {
		command.Flags = 0
		y = c.ConvOfBatch(command, shape, c.Dense(x), filters, kernel.GemmHalf)
	}
	if bias != nil {
		y = c.Express(x0.Add(x1), y.Donate(), c.along(bias, y, 1))
	}
	return y
}
