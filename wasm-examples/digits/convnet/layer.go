package convnet

import (
	"encoding/binary"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

// A layer puts filters on every second place of an image, in both directions. What each place
// sees is laid out as a row, so that all else is products, which are the fastest kernels
// everywhere; those for convolutions go back through them many times slower on processors.
type layer struct {
	weight, bias   weights.Weight
	channels, out  uint32 // of what comes in, and filters
	taps           uint32 // places of a filter
	before, places uint32 // of an image, as it comes in and goes out
	windows        kernel.Operand
	seen           kernel.Operand // by each place, tap by tap
	made, slope    kernel.Operand // of each place, and the loss's slope by it
}

// newLayer takes room for a batch. Row number batch·before of what comes in must be zero: it
// is what lies outside of an image.
func newLayer(set *weights.Set, name string, height, width, channels, out, side int, room func(words int) kernel.Operand) (l layer, windows []byte) {
	outHeight, outWidth := (height+1)/2, (width+1)/2
	places, taps := outHeight*outWidth, side*side
	l = layer{weight: set.Find(name), bias: set.Find(name + " bias"), channels: uint32(channels), out: uint32(out), taps: uint32(taps),
		before: uint32(height * width), places: uint32(places), windows: room(batch * places * taps),
		seen: room(batch * places * taps * channels), made: room((batch*places + 1) * out), slope: room(batch * places * out)}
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

// forward makes something of what comes in with m images.
func (l *layer) forward(in kernel.Operand, m uint32) []kernel.Command {
	return []kernel.Command{
		{Op: kernel.GetRows, M: m * l.places * l.taps, N: l.channels, K: batch*l.before + 1, Dst: l.seen, A: in, B: l.windows},
		{Op: kernel.Gemm, Flags: kernel.TransB | kernel.ReLU, M: m * l.places, N: l.out, K: l.taps * l.channels,
			Dst: l.made, A: l.seen, B: l.weight.Value, C: l.bias.Value},
	}
}

// backward takes the slope of what was made to those of filters and biases.
func (l *layer) backward(m uint32) []kernel.Command {
	rows := m * l.places
	return []kernel.Command{
		{Op: kernel.UnaryBack, M: rows, N: l.out, Dst: l.slope, A: l.made, B: l.slope, Params: [10]uint32{kernel.Rectify}},
		{Op: kernel.Gemm, Flags: kernel.TransA, M: l.out, N: l.taps * l.channels, K: rows, Dst: l.weight.Slope, A: l.slope, B: l.seen},
		{Op: kernel.Reduce, M: 1, N: rows, K: l.out, Dst: l.bias.Slope, A: l.slope, Params: [10]uint32{kernel.SumOf}},
	}
}

// further takes the slope, after backward, to that of what came in. It needs the room of what
// was seen.
func (l *layer) further(to kernel.Operand, m uint32) []kernel.Command {
	return []kernel.Command{
		{Op: kernel.Gemm, M: m * l.places, N: l.taps * l.channels, K: l.out, Dst: l.seen, A: l.slope, B: l.weight.Value},
		{Op: kernel.Fill, M: m * l.before, N: l.channels, Dst: to},
		{Op: kernel.GetRowsBack, M: m * l.places * l.taps, N: l.channels, K: batch * l.before, Dst: to, A: l.seen, B: l.windows},
	}
}
