// Package trainer trains a small language model on a text, byte by byte: what it reads at
// each step, how its loss went, and the files that it leaves.
//
// A Course is for one goroutine.
package trainer

import (
	"fmt"
	"io"
	"math/rand/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/transformer"
	"idlemesh/gpu/model/train/weights"
)

// A Plan is what a new course needs to know. It stays the same when the course goes on from a
// checkpoint.
type Plan struct {
	// Dim is a multiple of 2·Heads.
	Dim, Layers, Heads int
	// Length is how many bytes a sequence has, and Batch how many sequences a step.
	Length, Batch int
	Rate          float64
	Seed          uint32
}

// A Course is a network on its way through a text.
type Course struct {
	Plan
	Losses []float64 // of each step, in nats a byte
	Team   transformer.Team

	net          *transformer.Network
	text, unseen []byte
}

// warm is how many steps it takes until the rate is the whole one.
const warm = 20

// New begins a course on text, the last tenth of which is kept for Check.
func New(dev kernel.Device, text []byte, p Plan) (*Course, error) {
	for _, v := range [...]int{p.Dim, p.Layers, p.Heads, p.Length, p.Batch} {
		if v <= 0 || v > 1<<16 {
			return nil, fmt.Errorf("a size of %d: %+v", v, p)
		}
	}
	if p.Dim%(2*p.Heads) != 0 {
		return nil, fmt.Errorf("%d heads don't share a width of %d evenly: make it a multiple of %d", p.Heads, p.Dim, 2*p.Heads)
	}
	c := &Course{Plan: p}
	c.Rate = float64(float32(p.Rate)) // as a checkpoint has it
	if err := c.read(text); err != nil {
		return nil, err
	}
	var err error
	c.net, err = transformer.New(dev, llm.Config{Dim: p.Dim, Hidden: (p.Dim*8/3 + 31) &^ 31, Layers: p.Layers, Heads: p.Heads, KVHeads: p.Heads,
		Head: p.Dim / p.Heads, Vocab: 256, Context: p.Length, Epsilon: 1e-5, Base: 10000}, p.Length, p.Batch, uint64(p.Seed))
	return c, err
}

// Resume goes on from a checkpoint with the same text. It comes to the same as if it had never
// stopped, to the last bit.
func Resume(dev kernel.Device, text []byte, r io.ReaderAt, size int64) (*Course, error) {
	f, err := gguf.Read(r, size)
	if err != nil {
		return nil, err
	}
	c := &Course{}
	var seed int
	for name, v := range map[string]*int{"length": &c.Length, "batch": &c.Batch, "seed": &seed} {
		n, err := gguf.Get[int64](f, "train."+name)
		if err != nil {
			return nil, err
		}
		*v = int(n)
	}
	if c.Length <= 0 || c.Length > 1<<16 || c.Batch <= 0 || c.Batch > 1<<16 {
		return nil, fmt.Errorf("checkpoint: %w: %d sequences of %d", gguf.ErrFormat, c.Batch, c.Length)
	}
	c.Seed = uint32(seed)
	if c.Rate, err = gguf.Get[float64](f, "train.rate"); err != nil {
		return nil, err
	}
	if c.Losses, err = gguf.Get[[]float64](f, "train.losses"); err != nil {
		return nil, err
	}
	if err := c.read(text); err != nil {
		return nil, err
	}
	if c.net, err = transformer.Resume(dev, f, c.Length, c.Batch, len(c.Losses)); err != nil {
		return nil, err
	}
	c.Dim, c.Layers, c.Heads = c.net.Dim, c.net.Layers, c.net.Heads
	return c, nil
}

func (c *Course) read(text []byte) error {
	seen := len(text) - len(text)/10
	if least := 10 * (c.Length + 1); len(text) < least {
		return fmt.Errorf("a text of %d bytes is too short for sequences of %d: it takes %d", len(text), c.Length, least)
	}
	c.text, c.unseen = text[:seen], text[seen:]
	return nil
}

// Step reads a batch of places in the text, which follow from the seed and the step's number.
func (c *Course) Step() error {
	r := rand.New(rand.NewPCG(uint64(c.Seed), uint64(len(c.Losses))))
	batch := make([]transformer.Sequence, c.Batch)
	for i := range batch {
		batch[i] = c.sequence(c.text, r.IntN(len(c.text)-c.Length))
	}
	rate := c.Rate * min(1, float64(len(c.Losses)+1)/warm)
	loss, err := c.Team.Learn(c.net, batch, weights.Rule{Rate: rate, Decay: 0.1, Clip: 1})
	if err != nil {
		return fmt.Errorf("step %d: %w", len(c.Losses)+1, err)
	}
	c.Losses = append(c.Losses, float64(float32(loss))) // as a checkpoint has it
	return nil
}

// sequence begins at a place in the text, one byte more than its length before the end.
func (c *Course) sequence(text []byte, from int) transformer.Sequence {
	s := transformer.Sequence{Tokens: make([]int32, c.Length), Next: make([]int32, c.Length)}
	for i := range c.Length {
		s.Tokens[i], s.Next[i] = int32(text[from+i]), int32(text[from+i+1])
	}
	return s
}

// Check returns the mean loss on text that was kept back, at up to 64 places.
func (c *Course) Check() (float64, error) {
	places := min(64, (len(c.unseen)-1)/c.Length)
	sum := 0.0
	for done := 0; done < places; {
		var batch []transformer.Sequence
		for ; len(batch) < c.Batch && done < places; done++ {
			batch = append(batch, c.sequence(c.unseen, done*(len(c.unseen)-1-c.Length)/max(1, places-1)))
		}
		loss, err := c.net.Loss(batch)
		if err != nil {
			return 0, fmt.Errorf("check: %w", err)
		}
		sum += loss * float64(len(batch))
	}
	return sum / float64(places), nil
}

// WriteModel writes the model with its vocabulary as GGUF.
func (c *Course) WriteModel(w io.Writer) error { return c.write(w, false) }

// WriteCheckpoint writes what Resume needs.
func (c *Course) WriteCheckpoint(w io.Writer) error { return c.write(w, true) }

func (c *Course) write(w io.Writer, checkpoint bool) error {
	values := c.net.Values()
	// A text begins after a line's end, which any place in a text may follow.
	for name, v := range map[string]any{"model": "gpt2", "pre": "qwen2", "tokens": tokenizer.Bytes(), "merges": []string{},
		"bos_token_id": int64('\n'), "add_bos_token": true} {
		values["tokenizer.ggml."+name] = v
	}
	if checkpoint {
		for name, v := range map[string]any{"length": int64(c.Length), "batch": int64(c.Batch), "seed": int64(c.Seed), "rate": c.Rate, "losses": c.Losses} {
			values["train."+name] = v
		}
	}
	parts, err := c.net.Parts(checkpoint)
	if err != nil {
		return err
	}
	return gguf.Write(w, values, parts)
}
