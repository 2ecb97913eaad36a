// Train teaches a small language model a text, byte by byte.
//
// Inputs: text, and to go on where another run ended its checkpoint. Outputs: model.gguf,
// which generate continues texts with, checkpoint.gguf, and losses.svg. In a pool the tasks share
// each batch, and rank 0 leaves the model that one task would.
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

// A lesson is all that the program knows from one step to the next.
type lesson struct {
	*trainer.Course
	done, steps int // in this run
}

var now *lesson

// main takes all steps, where the program was built as a command.
func main() {
	for step() {
	}
}

// step is called by the node where the program was built as a library: it can then save the
// program, and another node can go on with it.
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

func advance() (more bool, err error) {
	switch {
	case now == nil:
		if now, err = begin(readFlags()); err == nil {
			err = now.join()
		}
	case now.done < now.steps:
		err = now.learn()
	case now.Team.Rank > 0:
		return false, nil
	default:
		return false, now.leave()
	}
	return true, err
}

func readFlags() (p trainer.Plan, steps int) {
	flag.IntVar(&steps, "steps", 300, "steps to take in this run")
	flag.IntVar(&p.Dim, "width", 64, "numbers that stand for a byte")
	flag.IntVar(&p.Layers, "layers", 2, "layers of the model")
	flag.IntVar(&p.Heads, "heads", 4, "heads of a layer's attention")
	flag.IntVar(&p.Length, "length", 64, "bytes of a sequence, which is as far back as the model sees")
	flag.IntVar(&p.Batch, "batch", 8, "sequences a step")
	flag.Float64Var(&p.Rate, "rate", 0.003, "how far a step goes")
	seed := flag.Uint("seed", 1, "equal seeds make equal models")
	flag.Parse()
	if flag.NArg() > 0 || steps < 0 {
		fmt.Fprintln(os.Stderr, "train: takes flags only, and none below 0. With a checkpoint only -steps counts")
		flag.Usage()
		os.Exit(2)
	}
	p.Seed = uint32(*seed)
	return p, steps
}

func (l *lesson) join() error {
	p, err := guest.JoinPool()
	if p != nil {
		l.Team.Rank, l.Team.Size, l.Team.Sum = p.Rank, p.Size, p.AllReduce
	}
	return err
}

func (l *lesson) learn() error {
	if err := l.Step(); err != nil {
		if l.Team.Size > 1 && len(l.Losses) > 0 { // for the next pool
			err = errors.Join(err, save("/out/checkpoint.gguf", l.WriteCheckpoint))
		}
		return err
	}
	l.done++
	if all := len(l.Losses); l.Team.Rank == 0 && all%max(1, l.steps/20) == 0 {
		guest.Log(guest.Info, fmt.Sprintf("step %d: loss %.3f", all, l.Losses[all-1]))
	}
	guest.Progress(uint64(l.done), uint64(l.steps), "steps")
	return nil
}

// leave writes what was learnt.
func (l *lesson) leave() error {
	loss, err := l.Check()
	if err != nil {
		return err
	}
	guest.Metric("steps", float64(l.steps))
	guest.Metric("tokens", float64(l.steps*l.Batch*l.Length))
	guest.Metric("loss", loss)
	fmt.Printf("after %d steps the loss on text that it has not seen is %.3f nats a byte\n", len(l.Losses), loss)
	for name, write := range map[string]func(io.Writer) error{
		"model.gguf": l.WriteModel, "checkpoint.gguf": l.WriteCheckpoint, "losses.svg": l.DrawLosses,
	} {
		if err := save("/out/"+name, write); err != nil {
			return err
		}
	}
	return nil
}

// begin starts anew or where a checkpoint ends.
func begin(p trainer.Plan, steps int) (*lesson, error) {
	text, err := os.ReadFile("/in/text")
	if err != nil {
		return nil, fmt.Errorf("%w: submit it with --input text=FILE", err)
	}
	f, err := os.Open("/in/checkpoint")
	if errors.Is(err, fs.ErrNotExist) {
		c, err := trainer.New(guest.Device{}, text, p)
		return &lesson{Course: c, steps: steps}, err
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return nil, err
	}
	c, err := trainer.Resume(guest.Device{}, text, f, st.Size())
	return &lesson{Course: c, steps: steps}, err
}

func save(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}
