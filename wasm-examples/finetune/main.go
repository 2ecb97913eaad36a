// Finetune trains a LoRA adapter for a language model, which the generate module and meshctl serve can apply.
//
// The job input "model" is a GGUF file, or a safetensors file that is accompanied by the inputs "config" and
// "tokenizer". The input "data", and the optional input "validation", have one {"messages": […]}, one
// {"prompt": "…", "completion": "…"} or one {"prompt": …, "chosen": …, "rejected": …} on each line. The outputs are
// adapter.safetensors, the same adapter in the two files that peft loads, losses.csv and checkpoint.safetensors.
//
// The optional input "checkpoint" continues an earlier run. The optional input "adapter" starts a new run from an
// adapter, which also needs the input "adapter_config" if it is from peft.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"idlemesh/gpu/model/train/finetune"
	"idlemesh/sandbox/guest"
)

// A session holds the state that persists between steps.
type session struct {
	*finetune.Run
	steps int // steps requested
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
	var err error
	switch {
	case current == nil:
		current, err = start()
	case len(current.Steps) < current.steps:
		err = current.train()
	default:
		check(current.finish())
		return false
	}
	check(err)
	check(current.Clear())
	return true
}

// writeOutputs is called on a snapshot of an unfinished run, and writes the adapter as of its last step.
//
//lint:ignore U1000 The sandbox calls it.
//go:wasmexport write_outputs
func writeOutputs() {
	current.steps = len(current.Steps)
	check(current.finish())
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "finetune:", err)
		os.Exit(1)
	}
}

func start() (*session, error) {
	o, err := finetune.ParseOptions(flag.NewFlagSet(finetune.Signature, flag.ExitOnError), os.Args[1:])
	if err != nil {
		fmt.Fprintf(os.Stderr, "finetune: %v; use -h to list the flags\n", err)
		os.Exit(2)
	}
	o.Kernels = guest.KernelVersion()
	guest.Progress(0, 0, "loading the model")
	var files []*os.File
	defer func() {
		for _, f := range files {
			f.Close()
		}
	}()
	r, err := finetune.Load(guest.Device{Math: o.Math}, func(path string) (*io.SectionReader, error) {
		f, err := os.Open(path)
		if err != nil {
			return nil, fmt.Errorf("%w: submit it with --input %s=FILE", err, filepath.Base(path))
		}
		files = append(files, f)
		size, err := f.Seek(0, io.SeekEnd)
		return io.NewSectionReader(f, 0, size), err
	}, o)
	if err != nil {
		return nil, err
	}
	warnings, err := r.Tokenize()
	if err != nil {
		return nil, err
	}
	for _, w := range warnings {
		fmt.Fprintln(os.Stderr, "finetune: warning:", w)
	}
	s := &session{r, r.Options().Steps}
	if !s.canSaveCheckpoint() {
		fmt.Fprintln(os.Stderr, "finetune: warning: this run writes no checkpoint, "+
			"because one of this size needs a job without a transcript")
	}
	return s, s.validate()
}

// train takes one step. It logs the loss ten times in a run, and validates five times.
func (s *session) train() error {
	result, err := s.Step()
	if err != nil {
		return err
	}
	done := len(s.Steps)
	if done%max(1, s.steps/10) == 0 {
		guest.Log(guest.Info, fmt.Sprintf("step %d: loss %.3f", s.Done(), result.Loss))
	}
	guest.Progress(uint64(done), uint64(s.steps), "steps")
	guest.Metric("loss", result.Loss)
	if done%max(1, s.steps/5) == 0 || done == s.steps {
		return s.validate()
	}
	return nil
}

// validate prints to standard error, which the tenant sees while the job runs.
func (s *session) validate() error {
	err := s.Validate()
	if loss, ok := s.Validations[s.Done()]; ok {
		fmt.Fprintf(os.Stderr, "step %d: validation loss %.3f\n", s.Done(), loss)
		guest.Metric("validation_loss", loss)
	}
	return err
}

// finish reports the results and writes the outputs.
func (s *session) finish() error {
	var tokens, flop, bytes float64
	for _, step := range s.Steps {
		tokens, flop, bytes = tokens+float64(step.Tokens), flop+float64(step.FLOP), bytes+float64(step.Bytes)
	}
	guest.Metric("steps", float64(s.steps))
	guest.Metric("tokens", tokens)
	if n := float64(s.steps); n > 0 {
		last := s.Steps[s.steps-1].Loss
		fmt.Printf("the loss went from %.3f to %.3f %s in %d steps\n", s.Steps[0].Loss, last, s.LossUnit(), s.steps)
		fmt.Printf("an average step had %.0f tokens, and cost %.1f GFLOP and %.1f GB of memory traffic\n",
			tokens/n, flop/n/1e9, bytes/n/1e9)
	}
	if loss, ok := s.Validations[s.Done()]; ok {
		fmt.Printf("the validation loss went from %.3f to %.3f\n", s.Validations[s.Earlier], loss)
	}
	outputs, err := s.Outputs()
	for _, o := range outputs {
		err = errors.Join(err, save("/out/"+o.Name, o.Write))
	}
	if err != nil || !s.canSaveCheckpoint() {
		return err
	}
	return s.saveCheckpoint()
}

// canSaveCheckpoint reports whether writing the checkpoint is safe. Without device requests, it passes through the
// task's memory, and a large one could exhaust that and so lose the run's adapter too.
func (s *session) canSaveCheckpoint() bool {
	const maxInMemory = 128 << 20
	_, size := s.OutputBytes()
	return guest.HasDeviceRequests() || size <= maxInMemory
}

func (s *session) saveCheckpoint() error {
	const path = "/out/" + finetune.CheckpointName
	if !guest.HasDeviceRequests() {
		return save(path, s.WriteCheckpoint)
	}
	err := save(path, s.WriteCheckpointHeader)
	for _, region := range s.State() {
		err = errors.Join(err, guest.Device{}.AppendToOutput(path, region.Buffer, 0, region.Bytes))
	}
	return err
}

func save(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}
