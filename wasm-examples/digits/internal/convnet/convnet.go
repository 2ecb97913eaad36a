// Package convnet trains a digit classifier with two convolutional layers and a linear layer on a device.
package convnet

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
	"idlemesh/wasm-examples/digits/internal/samples"
)

const (
	batch       = 32
	classes     = 10
	rate        = 0.004
	warmupSteps = 20 // length of the learning-rate warmup
)

// A Result summarizes the predictions on the test set.
type Result struct {
	Right, Asked int
	// Mistaken is the confusion matrix of the errors: the row is the label and the column is the prediction.
	Mistaken [classes][classes]int
}

// Accuracy returns the fraction of correct predictions.
func (r Result) Accuracy() float64 { return float64(r.Right) / float64(max(1, r.Asked)) }

// Train trains on the first five sixths of the samples and evaluates on the rest. After every step it calls progress
// with the step count and the loss in nats.
func Train(
	dev kernel.Device, s samples.Set, steps int, seed uint64, progress func(done int, loss float64),
) (Result, error) {
	testSize := len(s.Digits) / 6
	if testSize == 0 {
		return Result{}, fmt.Errorf("%d images are too few to train on", len(s.Digits))
	}
	n, err := prepare(dev, s, seed)
	if err != nil {
		return Result{}, fmt.Errorf("prepare: %w", err)
	}
	r, order := rand.New(rand.NewPCG(seed, 2)), []int(nil)
	for i := range steps {
		if len(order) < batch {
			order = append(order, r.Perm(len(s.Digits)-testSize)...)
		}
		loss, err := n.trainStep(order[:min(batch, len(order))], i+1)
		if err != nil {
			return Result{}, fmt.Errorf("step %d: %w", i+1, err)
		}
		order = order[min(batch, len(order)):]
		progress(i+1, loss)
	}
	return n.evaluate(len(s.Digits)-testSize, len(s.Digits))
}

// A network holds the parameters, activations and all images on the device.
type network struct {
	dev                             kernel.Device
	digits                          []byte
	params                          *weights.Set
	first, second                   layer
	head, bias                      weights.Weight
	images                          kernel.Operand // the whole dataset
	in, logits, losses, predictions kernel.Operand // buffers for one batch
	indices, labels                 kernel.Operand
}

func prepare(dev kernel.Device, s samples.Set, seed uint64) (*network, error) {
	const filters1, filters2, size1, size2 = 12, 24, 5, 3 // filter counts and kernel sizes of the two layers
	height, width := (s.Height+1)/2, (s.Width+1)/2
	end := (height + 1) / 2 * ((width + 1) / 2) * filters2
	set, err := weights.New(dev, []weights.Tensor{
		{Name: "first", In: size1 * size1, Out: filters1}, {Name: "first bias", In: filters1, Out: 1, Plain: true},
		{Name: "second", In: filters1 * size2 * size2, Out: filters2},
		{Name: "second bias", In: filters2, Out: 1, Plain: true},
		{Name: "decide", In: end, Out: classes}, {Name: "decide bias", In: classes, Out: 1, Plain: true},
	})
	if err != nil {
		return nil, err
	}
	if err := set.Init(seed, 1, 0); err != nil {
		return nil, err
	}
	alloc := func(words int) kernel.Operand {
		b, failed := dev.Alloc(4 * uint64(words))
		err = errors.Join(err, failed)
		return kernel.Operand{Buffer: b}
	}
	n := &network{dev: dev, digits: s.Digits, params: set, head: set.Find("decide"), bias: set.Find("decide bias"),
		images: alloc(len(s.Pixels)), in: alloc(batch*s.Height*s.Width + 1), logits: alloc(batch * classes),
		losses:  alloc(batch + 1),
		indices: alloc(batch), labels: alloc(batch), predictions: alloc(batch)}
	n.indices.Type, n.labels.Type, n.predictions.Type = kernel.I32, kernel.I32, kernel.I32
	var windows [2][]byte
	n.first, windows[0] = newLayer(set, "first", s.Height, s.Width, 1, filters1, size1, alloc)
	n.second, windows[1] = newLayer(set, "second", height, width, filters1, filters2, size2, alloc)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(dev.Write(n.first.windows.Buffer, 0, windows[0]),
		dev.Write(n.second.windows.Buffer, 0, windows[1])); err != nil {
		return nil, err
	}
	return n, n.uploadImages(s.Pixels)
}

// uploadImages copies all images to the device, scaled to [0, 1].
func (n *network) uploadImages(pixels []byte) error {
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
