// Package trainer trains a small byte-level language model on a text.
//
// It samples batches, records the loss, and writes models and checkpoints as GGUF. A Trainer is not safe for
// concurrent use.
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

// A Plan holds the hyperparameters of a training run. A checkpoint stores them.
type Plan struct {
	// Dim must be a multiple of 2·Heads.
	Dim, Layers, Heads int
	// Length is the sequence length in bytes, and Batch the number of sequences in a step.
	Length, Batch int
	Rate          float64
	Seed          uint32
}

// A Trainer holds a network and its training state.
type Trainer struct {
	Plan
	Losses []float64 // loss of each step, in nats per byte
	Team   transformer.DataParallelGroup

	net           *transformer.Network
	text, heldOut []byte
}

// warmupSteps is the length of the linear learning-rate warmup.
const warmupSteps = 20

// New returns a trainer with random weights. The last tenth of text is held out for Check.
func New(dev kernel.Device, text []byte, p Plan) (*Trainer, error) {
	for _, v := range [...]int{p.Dim, p.Layers, p.Heads, p.Length, p.Batch} {
		if v <= 0 || v > 1<<16 {
			return nil, fmt.Errorf("size %d is out of range in %+v", v, p)
		}
	}
	if p.Dim%(2*p.Heads) != 0 {
		return nil, fmt.Errorf("%d heads do not divide a width of %d evenly; use a multiple of %d",
			p.Heads, p.Dim, 2*p.Heads)
	}
	c := &Trainer{Plan: p}
	// Round to float32, as a checkpoint does, so that a resumed run uses the same rate.
	c.Rate = float64(float32(p.Rate))
	if err := c.splitText(text); err != nil {
		return nil, err
	}
	var err error
	c.net, err = transformer.New(dev,
		llm.Config{Dim: p.Dim, Hidden: (p.Dim*8/3 + 31) &^ 31, Layers: p.Layers, Heads: p.Heads, KVHeads: p.Heads,
			Head: p.Dim / p.Heads, Vocab: 256, Context: p.Length, Epsilon: 1e-5, Base: 10000}, p.Length,
		p.Batch, uint64(p.Seed))
	return c, err
}

// Resume continues from a checkpoint, with the same text. The results are bit-identical to an uninterrupted run.
func Resume(dev kernel.Device, text []byte, r io.ReaderAt, size int64) (*Trainer, error) {
	f, err := gguf.Read(r, size)
	if err != nil {
		return nil, err
	}
	c := &Trainer{}
	if c.Plan, err = ReadPlan(f); err != nil {
		return nil, err
	}
	if c.Losses, err = gguf.Get[[]float64](f, "train.losses"); err != nil {
		return nil, err
	}
	if err := c.splitText(text); err != nil {
		return nil, err
	}
	if c.net, err = transformer.Resume(dev, f, c.Length, c.Batch, len(c.Losses)); err != nil {
		return nil, err
	}
	return c, nil
}

// ReadPlan returns the plan of a checkpoint.
func ReadPlan(f *gguf.File) (p Plan, err error) {
	var seed int
	for name, v := range map[string]*int{"length": &p.Length, "batch": &p.Batch, "seed": &seed} {
		n, err := gguf.Get[int64](f, "train."+name)
		if err != nil {
			return p, err
		}
		*v = int(n)
	}
	if p.Length <= 0 || p.Length > 1<<16 || p.Batch <= 0 || p.Batch > 1<<16 {
		return p, fmt.Errorf("checkpoint: %w: invalid batch of %d sequences of length %d",
			gguf.ErrFormat, p.Batch, p.Length)
	}
	p.Seed = uint32(seed)
	if p.Rate, err = gguf.Get[float64](f, "train.rate"); err != nil {
		return p, err
	}
	config, err := llm.ConfigOf(f)
	p.Dim, p.Layers, p.Heads = config.Dim, config.Layers, config.Heads
	return p, err
}

func (c *Trainer) splitText(text []byte) error {
	seen := len(text) - len(text)/10
	if least := 10 * (c.Length + 1); len(text) < least {
		return fmt.Errorf("a text of %d bytes is too short for sequences of %d tokens; at least %d bytes are required",
			len(text), c.Length, least)
	}
	c.text, c.heldOut = text[:seen], text[seen:]
	return nil
}

// Step trains on one batch, whose positions in the text depend only on the seed and the step number.
func (c *Trainer) Step() error {
	r := rand.New(rand.NewPCG(uint64(c.Seed), uint64(len(c.Losses))))
	batch := make([]transformer.Sequence, c.Batch)
	for i := range batch {
		batch[i] = c.sequence(c.text, r.IntN(len(c.text)-c.Length))
	}
	rate := c.Rate * min(1, float64(len(c.Losses)+1)/warmupSteps)
	loss, err := c.Team.Learn(c.net, batch, weights.AdamW{Rate: rate, Decay: 0.1, Clip: 1})
	if err != nil {
		return fmt.Errorf("step %d: %w", len(c.Losses)+1, err)
	}
	// Round to float32, as a checkpoint does, so that a resumed run reports the same losses.
	c.Losses = append(c.Losses, float64(float32(loss)))
	return nil
}

// sequence returns the training sequence that starts at the given offset in text. At least Length+1 bytes must follow
// that offset.
func (c *Trainer) sequence(text []byte, from int) transformer.Sequence {
	s := transformer.Sequence{Tokens: make([]int32, c.Length), Next: make([]int32, c.Length)}
	for i := range c.Length {
		s.Tokens[i], s.Next[i] = int32(text[from+i]), int32(text[from+i+1])
	}
	return s
}

// Check returns the mean validation loss over up to 64 sequences of the held-out text.
func (c *Trainer) Check() (float64, error) {
	samples := min(64, (len(c.heldOut)-1)/c.Length)
	sum := 0.0
	for done := 0; done < samples; {
		var batch []transformer.Sequence
		for ; len(batch) < c.Batch && done < samples; done++ {
			batch = append(batch, c.sequence(c.heldOut, done*(len(c.heldOut)-1-c.Length)/max(1, samples-1)))
		}
		loss, err := c.net.Loss(batch)
		if err != nil {
			return 0, fmt.Errorf("validation: %w", err)
		}
		sum += loss * float64(len(batch))
	}
	return sum / float64(samples), nil
}

// WriteModel writes the model and its tokenizer as GGUF.
func (c *Trainer) WriteModel(w io.Writer) error { return c.write(w, false) }

// WriteCheckpoint writes the model together with the optimizer state that Resume needs.
func (c *Trainer) WriteCheckpoint(w io.Writer) error { return c.write(w, true) }

func (c *Trainer) write(w io.Writer, checkpoint bool) error {
	values := c.net.Values()
	// The BOS token is a newline, because in the training data text starts after a newline.
	for name, v := range map[string]any{"model": "gpt2", "pre": "qwen2", "tokens": tokenizer.Bytes(),
		"merges":       []string{},
		"bos_token_id": int64('\n'), "add_bos_token": true} {
		values["tokenizer.ggml."+name] = v
	}
	if checkpoint {
		for name, v := range map[string]any{
			"length": int64(c.Length), "batch": int64(c.Batch), "seed": int64(c.Seed),
			"rate": c.Rate, "losses": c.Losses,
		} {
			values["train."+name] = v
		}
	}
	parts, err := c.net.Parts(checkpoint)
	if err != nil {
		return err
	}
	return gguf.Write(w, values, parts)
}
