// Train trains a small byte-level language model on a text.
//
// The job input "text" is the training text, and the optional input "checkpoint" resumes an earlier run. The outputs
// are model.gguf, checkpoint.gguf and losses.svg. When the job runs as a pool of tasks, training is data-parallel,
// and rank 0 writes the same model that a single task would.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"

	"idlemesh/gpu/model/train/trainer"
	"idlemesh/sandbox/guest"
)

// A session holds the state that persists between steps.
type session struct {
	*trainer.Trainer
	done, steps int // steps completed and requested in this run
}

var current *session

// main runs all steps when the program is built as a command.
func main() {
	for step() {
	}
}

// step is called by the node when the program is built as a library. The node can snapshot the program between calls.
//
//go:wasmexport step
func step() bool {
	more, err := advance()
	if err != nil {
		fmt.Fprintln(os.Stderr, "train:", err)
		os.Exit(1)
	}
	return more
}

// writeOutputs is called on a snapshot of an unfinished run, and writes the model as of its last step. It cannot
// evaluate the model, because it has no kernels.
//
//lint:ignore U1000 The sandbox calls it.
//go:wasmexport write_outputs
func writeOutputs() {
	if current.Team.Rank > 0 {
		return
	}
	if err := current.saveAll(); err != nil {
		fmt.Fprintln(os.Stderr, "train:", err)
		os.Exit(1)
	}
}

func advance() (more bool, err error) {
	switch {
	case current == nil:
		if current, err = start(readFlags()); err == nil {
			err = current.joinPool()
		}
	case current.done < current.steps:
		err = current.trainStep()
	case current.Team.Rank > 0:
		return false, nil
	default:
		return false, current.finish()
	}
	return true, err
}

func readFlags() trainer.Options {
	o, err := trainer.ParseOptions(flag.CommandLine, os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "train:", err)
		flag.Usage()
		os.Exit(2)
	}
	return o
}

func (l *session) joinPool() error {
	p, err := guest.JoinPool()
	if p != nil {
		l.Team.Rank, l.Team.Size, l.Team.Sum = p.Rank, p.Size, p.AllReduce
	}
	return err
}

func (l *session) trainStep() error {
	if err := l.Step(); err != nil {
		// In distributed training, a step fails when another node is lost. Save a checkpoint so that a new job can
		// resume from this point.
		if l.Team.Size > 1 && len(l.Losses) > 0 {
			err = errors.Join(err, save("/out/checkpoint.gguf", l.WriteCheckpoint))
		}
		return err
	}
	l.done++
	if all := len(l.Losses); l.Team.Rank == 0 && all%max(1, l.steps/20) == 0 {
		guest.Log(guest.Info, fmt.Sprintf("step %d: loss %.3f", all, l.Losses[all-1]))
	}
	guest.Progress(uint64(l.done), uint64(l.steps), "steps")
	guest.Metric("training_loss", l.Losses[len(l.Losses)-1])
	return nil
}

// finish evaluates the model and writes the outputs.
func (l *session) finish() error {
	loss, err := l.Check()
	if err != nil {
		return err
	}
	guest.Metric("loss", loss)
	fmt.Printf("after %d steps the validation loss is %.3f nats per byte\n", len(l.Losses), loss)
	return l.saveAll()
}

// saveAll reports the numbers of steps and tokens as metrics, and writes the model, the checkpoint and the plot of the
// losses to /out.
func (l *session) saveAll() error {
	guest.Metric("steps", float64(l.done))
	guest.Metric("tokens", float64(l.done*l.Batch*l.Length))
	for name, write := range map[string]func(io.Writer) error{
		"model.gguf": l.WriteModel, "checkpoint.gguf": l.WriteCheckpoint, "losses.svg": l.DrawLosses,
	} {
		if err := save("/out/"+name, write); err != nil {
			return err
		}
	}
	return nil
}

// start creates a trainer, from the checkpoint input if there is one.
func start(o trainer.Options) (*session, error) {
	device := guest.Device{Math: o.Math}
	text, err := os.ReadFile("/in/text")
	if err != nil {
		return nil, fmt.Errorf("%w: submit it with --input text=FILE", err)
	}
	f, err := os.Open("/in/checkpoint")
	if errors.Is(err, fs.ErrNotExist) {
		c, err := trainer.New(device, text, o.Plan)
		return &session{Trainer: c, steps: o.Steps}, err
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return nil, err
	}
	c, err := trainer.Resume(device, text, f, st.Size())
	if err != nil {
		return nil, err
	}
	for _, warning := range o.Ignored(c.Plan) {
		guest.Log(guest.Warn, warning)
	}
	return &session{Trainer: c, steps: o.Steps}, nil
}

func save(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}
