// Package convnet teaches a small convolutional network to tell digits apart, on a device: two
// layers of filters and one that decides.
package convnet

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
	"idlemesh/wasm-examples/digits/samples"
)

const (
	batch   = 32
	classes = 10
	rate    = 0.004
	warm    = 20 // steps until the rate is whole
)

// A Result says how well digits are read that the network has not seen.
type Result struct {
	Right, Asked int
	// Mistaken counts how often a digit, the row, was read as another, the column.
	Mistaken [classes][classes]int
}

// Accuracy is the share that was right.
func (r Result) Accuracy() float64 { return float64(r.Right) / float64(max(1, r.Asked)) }

// Train shows the network a batch a step, all but the last sixth of the samples in turn, and
// then asks it for these. It calls each with the steps done and the loss of the last, in nats.
func Train(dev kernel.Device, s samples.Set, steps int, seed uint64, each func(done int, loss float64)) (Result, error) {
	kept := len(s.Digits) / 6
	if kept == 0 {
		return Result{}, fmt.Errorf("%d images are too few", len(s.Digits))
	}
	n, err := prepare(dev, s, seed)
	if err != nil {
		return Result{}, fmt.Errorf("prepare: %w", err)
	}
	r, order := rand.New(rand.NewPCG(seed, 2)), []int(nil)
	for i := range steps {
		if len(order) < batch {
			order = append(order, r.Perm(len(s.Digits)-kept)...)
		}
		loss, err := n.learn(order[:min(batch, len(order))], i+1)
		if err != nil {
			return Result{}, fmt.Errorf("step %d: %w", i+1, err)
		}
		order = order[min(batch, len(order)):]
		each(i+1, loss)
	}
	return n.ask(len(s.Digits)-kept, len(s.Digits))
}

// A network is on the device, with all images.
type network struct {
	dev                      kernel.Device
	digits                   []byte
	learnt                   *weights.Set
	first, second            layer
	decide, bias             weights.Weight
	images                   kernel.Operand // all
	in, logits, losses, read kernel.Operand // of a batch
	places, answers          kernel.Operand
}

func prepare(dev kernel.Device, s samples.Set, seed uint64) (*network, error) {
	const few, many, far, near = 12, 24, 5, 3 // filters and their sides
	height, width := (s.Height+1)/2, (s.Width+1)/2
	end := (height + 1) / 2 * ((width + 1) / 2) * many
	set, err := weights.New(dev, []weights.Tensor{
		{Name: "first", In: far * far, Out: few}, {Name: "first bias", In: few, Out: 1, Plain: true},
		{Name: "second", In: few * near * near, Out: many}, {Name: "second bias", In: many, Out: 1, Plain: true},
		{Name: "decide", In: end, Out: classes}, {Name: "decide bias", In: classes, Out: 1, Plain: true},
	})
	if err != nil {
		return nil, err
	}
	if err := set.Draw(seed, 1, 0); err != nil {
		return nil, err
	}
	room := func(words int) kernel.Operand {
		b, failed := dev.Alloc(4 * uint64(words))
		err = errors.Join(err, failed)
		return kernel.Operand{Buffer: b}
	}
	n := &network{dev: dev, digits: s.Digits, learnt: set, decide: set.Find("decide"), bias: set.Find("decide bias"),
		images: room(len(s.Pixels)), in: room(batch*s.Height*s.Width + 1), logits: room(batch * classes), losses: room(batch + 1),
		places: room(batch), answers: room(batch), read: room(batch)}
	n.places.Type, n.answers.Type, n.read.Type = kernel.I32, kernel.I32, kernel.I32
	var windows [2][]byte
	n.first, windows[0] = newLayer(set, "first", s.Height, s.Width, 1, few, far, room)
	n.second, windows[1] = newLayer(set, "second", height, width, few, many, near, room)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(dev.Write(n.first.windows.Buffer, 0, windows[0]), dev.Write(n.second.windows.Buffer, 0, windows[1])); err != nil {
		return nil, err
	}
	return n, n.show(s.Pixels)
}

// show puts all images on the device, as numbers from 0 to 1.
func (n *network) show(pixels []byte) error {
	var shades [256]uint32
	for i := range shades {
		shades[i] = math.Float32bits(float32(i) / 255)
	}
	const piece = 1 << 16
	p := make([]byte, 0, 4*piece)
	for off := 0; off < len(pixels); off += piece {
		p = p[:0]
		for _, v := range pixels[off:min(off+piece, len(pixels))] {
			p = binary.LittleEndian.AppendUint32(p, shades[v])
		}
		if err := n.dev.Write(n.images.Buffer, uint64(4*off), p); err != nil {
			return err
		}
	}
	return nil
}
