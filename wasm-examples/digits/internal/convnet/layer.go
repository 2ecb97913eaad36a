package convnet

import (
	"encoding/binary"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

// A layer is a convolution with stride 2, computed as im2col followed by a matmul. On CPUs this is many times faster
// than the backward convolution kernels.
type layer struct {
	weight, bias        weights.Weight
	channels, out       uint32 // input and output channels
	taps                uint32 // elements in a filter window
	inPixels, outPixels uint32 // pixels in an input and an output image
	windows             kernel.Operand
	columns             kernel.Operand // im2col matrix
	output, grad        kernel.Operand // output, and the gradient of the loss with respect to it
}

// newLayer allocates a layer for one batch and returns the gather indices for im2col. The input must have an all-zero
// row at index batch·inPixels, because the indices use that row as padding.
func newLayer(
	set *weights.Set, name string, height, width, channels, out, side int, alloc func(words int) kernel.Operand,
) (l layer, windows []byte) {
	outHeight, outWidth := (height+1)/2, (width+1)/2
	places, taps := outHeight*outWidth, side*side
	l = layer{weight: set.Find(name), bias: set.Find(name + " bias"), channels: uint32(channels),
		out: uint32(out), taps: uint32(taps),
		inPixels: uint32(height * width), outPixels: uint32(places), windows: alloc(batch * places * taps),
		columns: alloc(batch * places * taps * channels), output: alloc((batch*places + 1) * out),
		grad: alloc(batch * places * out)}
	l.windows.Type = kernel.I32
	for image := range batch {
		for place := range places {
			for tap := range taps {
				y, x := 2*(place/outWidth)+tap/side-side/2, 2*(place%outWidth)+tap%side-side/2
				row := batch * height * width
				if y >= 0 && y < height && x >= 0 && x < width {
					row = (image*height+y)*width + x
				}
				windows = binary.LittleEndian.AppendUint32(windows, uint32(row))
			}
		}
	}
	return l, windows
}

// forward computes the layer's output for m images.
func (l *layer) forward(in kernel.Operand, m uint32) []kernel.Command {
	return []kernel.Command{
		{
			Op: kernel.GetRows, M: m * l.outPixels * l.taps, N: l.channels, K: batch*l.inPixels + 1, Dst: l.columns,
			A: in, B: l.windows,
		},
		{Op: kernel.Gemm, Flags: kernel.TransB | kernel.FlagReLU, M: m * l.outPixels, N: l.out, K: l.taps * l.channels,
			Dst: l.output, A: l.columns, B: l.weight.Value, C: l.bias.Value},
	}
}

// backward computes the gradients of the filters and biases from the gradient of the output.
func (l *layer) backward(m uint32) []kernel.Command {
	rows := m * l.outPixels
	return []kernel.Command{
		{
			Op: kernel.UnaryBack, M: rows, N: l.out, Dst: l.grad, A: l.output, B: l.grad,
			Params: [10]uint32{kernel.UnaryFunction: kernel.Rectify},
		},
		{
			Op: kernel.Gemm, Flags: kernel.TransA, M: l.out, N: l.taps * l.channels, K: rows, Dst: l.weight.Slope,
			A: l.grad, B: l.columns,
		},
		{
			Op: kernel.Reduce, M: 1, N: rows, K: l.out, Dst: l.bias.Slope, A: l.grad,
			Params: [10]uint32{kernel.ReduceFunction: kernel.ReduceSum},
		},
	}
}

// backwardInput computes the gradient of the input. It overwrites the im2col matrix, so it must run after
// layer.backward, which reads that matrix.
func (l *layer) backwardInput(to kernel.Operand, m uint32) []kernel.Command {
	return []kernel.Command{
		{
			Op: kernel.Gemm, M: m * l.outPixels, N: l.taps * l.channels, K: l.out, Dst: l.columns,
			A: l.grad, B: l.weight.Value,
		},
		{Op: kernel.Fill, M: m * l.inPixels, N: l.channels, Dst: to},
		{
			Op: kernel.GetRowsBack, M: m * l.outPixels * l.taps, N: l.channels, K: batch * l.inPixels, Dst: to,
			A: l.columns, B: l.windows,
		},
	}
}
