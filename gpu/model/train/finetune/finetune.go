// Package finetune trains a LoRA adapter for a pretrained language model on a dataset. It learns the replies of
// examples, or learns from preferences with direct preference optimization (DPO).
//
// A run depends only on its inputs and options, so it produces the same adapter on every exact device. A Run is not
// safe for concurrent use.
package finetune

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/dataset"
	"idlemesh/gpu/model/train/transformer"
	"idlemesh/gpu/model/train/weights"
)

// A Run holds the model, the data and the history of a fine-tuning job.
type Run struct {
	// Warnings names the metadata that is not used, and what the flags have cut or replaced. Load sets it.
	Warnings []string
	// Earlier is the number of steps in the checkpoint that the run continues.
	Earlier int
	// Steps holds the result of each training step since then.
	Steps []Step
	// Validations holds the validation loss by the number of steps before it was measured, including earlier ones.
	Validations map[int]float64

	options           Options
	net               *transformer.Network
	tokenizer         *tokenizer.Tokenizer
	train, validation split
	preferences       bool // the sequences form pairs
	fromAdapter       bool // the first of the runs has started from an adapter
	isContinued       bool // the run has started from a checkpoint, whose length it keeps
	dev               llm.InputDevice
	digests           inputDigests
}

// A split is the training or the validation data, before and after it is tokenized.
type split struct {
	examples  []dataset.Example
	sequences []transformer.Sequence
}

// A Step describes one optimizer step.
type Step struct {
	Loss   float64 // before the update, in the unit of Run.LossUnit
	Tokens int
	// Cost holds the FLOP and the bytes of memory traffic, which determine the metered work.
	kernel.Cost
}

const warmupSteps = 10

// Tokenize must be called once before training. It returns Warnings.
func (r *Run) Tokenize() (warnings []string, err error) {
	r.Validations = map[int]float64{}
	return slices.Clone(r.Warnings), nil
}

// Done returns the number of steps so far, including earlier ones.
func (r *Run) Done() int { return r.Earlier + len(r.Steps) }

// Options returns the options, with the values that Load has chosen for the flags that were not set.
func (r *Run) Options() Options { return r.options }

// OutputBytes returns the size of the tensors in Outputs, and of those in the checkpoint.
func (r *Run) OutputBytes() (adapters, checkpoint uint64) {
	state := r.State()
	for _, region := range state {
		checkpoint += region.Bytes
	}
	return 2 * state[0].Bytes, checkpoint
}

// LossUnit returns the unit of the run's losses.
func (r *Run) LossUnit() string {
	if r.preferences {
		return "nats per pair"
	}
	return "nats per token"
}

// Step trains on the next batch.
func (r *Run) Step() (s Step, err error) {
	o, number, before := r.options, r.Done()+1, r.net.Work
	selectBatch := dataset.Batch
	if r.preferences {
		selectBatch = dataset.PairBatch
	}
	batch := selectBatch(r.train.sequences, o.Batch, number-1, o.LoRA.Seed)
	s.Loss, err = r.net.Learn(batch, weights.AdamW{
		Rate: o.Rate * min(1, float64(number)/warmupSteps), Decay: 0.01, Clip: 1,
	})
	if err == nil && (math.IsNaN(s.Loss) || math.IsInf(s.Loss, 0)) {
		err = errors.New("the loss is not finite; lower -rate")
	}
	if err != nil {
		return s, fmt.Errorf("step %d: %w", number, err)
	}
	for _, q := range batch {
		s.Tokens += len(q.Tokens)
	}
	s.FLOP, s.Bytes = r.net.Work.FLOP-before.FLOP, r.net.Work.Bytes-before.Bytes
	r.Steps = append(r.Steps, s)
	return s, nil
}

// Validate adds the mean loss of the validation data to Validations, if there is such data.
func (r *Run) Validate() error {
	sum, count, size := 0.0, 0, 1
	if r.preferences {
		size = 2
	}
	for q := range slices.Chunk(r.validation.sequences, size) {
		loss, err := r.net.Loss(q)
		if err != nil {
			return fmt.Errorf("validation: %w", err)
		}
		weight := q[0].Targets()
		if r.preferences {
			weight = 1
		}
		sum += loss * float64(weight)
		count += weight
	}
	if count > 0 {
		r.Validations[r.Done()] = sum / float64(count)
	}
	return nil
}

// Release passes the device buffers that hold nothing between steps to free, which keeps a snapshot small.
func (r *Run) Release(free func(kernel.Buffer)) { r.net.Release(free) }

// Clear zeroes those buffers instead, so that the next step allocates nothing. A snapshot omits memory that is zero.
func (r *Run) Clear() error { return r.net.Clear() }

// An Output is a file that a run produces.
type Output struct {
	Name  string
	Write func(io.Writer) error
}

// Outputs returns the adapter for Idlemesh, the same adapter for peft, and the history of the run.
func (r *Run) Outputs() ([]Output, error) {
	a, err := r.net.Adapter()
	if err != nil {
		return nil, err
	}
	return []Output{
		{"adapter.safetensors", a.Write},
		{"adapter_model.safetensors", func(w io.Writer) error { return r.net.AdapterLayout().WritePEFT(w, a) }},
		{"adapter_config.json", a.WritePEFTConfig},
		{"losses.csv", r.writeLosses},
	}, nil
}

func (r *Run) writeLosses(w io.Writer) error {
	text := []byte("step,loss,tokens,flop,bytes,validation_loss\n")
	for number := r.Earlier; number <= r.Done(); number++ {
		if number == r.Earlier {
			text = fmt.Appendf(text, "%d,,,,,", number)
		} else {
			s := r.Steps[number-r.Earlier-1]
			text = fmt.Appendf(text, "%d,%.6f,%d,%d,%d,", number, s.Loss, s.Tokens, s.FLOP, s.Bytes)
		}
		if loss, ok := r.Validations[number]; ok {
			text = fmt.Appendf(text, "%.6f", loss)
		}
		text = append(text, '\n')
	}
	_, err := w.Write(text)
	return err
}
