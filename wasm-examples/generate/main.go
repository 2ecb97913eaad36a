// Generate continues prompts with a language model in GGUF or llama2.c format.
//
// The job input "model" is the model file, with "model.2" and so on for a split model. The input "tokenizer" is
// needed if the model file has no tokenizer. A LoRA adapter and a file with one prompt on each line are optional
// inputs, and an adapter from peft also needs the input "adapter_config".
//
// The program streams each prompt and its completion to standard output, followed by a newline. With -chat it prints
// only the completion.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"runtime/debug"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/sandbox/guest"
)

// main runs all steps when the program is built as a command.
func main() {
	for step() {
	}
}

// resume continues the program until its next pause. It is nil before the first step.
var resume func() (struct{}, bool)

// step is called by the node when the program is built as a library. The node can snapshot the program between calls,
// and resume it on another device.
//
//go:wasmexport step
func step() bool {
	if resume == nil {
		resume, _ = iter.Pull(func(yield func(struct{}) bool) { generate(func() { yield(struct{}{}) }) })
	}
	_, more := resume()
	return more
}

// generate is the whole program. It calls pause wherever a step can end.
func generate(pause func()) {
	// Collect garbage less often. The tokenizer's vocabulary consists of many small, long-lived objects, which every
	// collection has to scan.
	debug.SetGCPercent(300)
	o, err := llm.ParseOptions(flag.NewFlagSet(llm.Signature, flag.ExitOnError), os.Args[1:])
	if err != nil {
		fmt.Fprintf(os.Stderr, "generate: %v; use -h to list the flags\n", err)
		os.Exit(2)
	}
	if err := run(o, pause); err != nil {
		fmt.Fprintln(os.Stderr, "generate:", err)
		os.Exit(1)
	}
}

func run(o llm.Options, pause func()) error {
	prompts, steps := o.Prompts, o.Steps
	more, err := readPrompts("/in/prompts")
	if err != nil {
		return err
	}
	if prompts = append(prompts, more...); len(prompts) == 0 {
		prompts = []string{""}
	}
	guest.Progress(0, 0, "loading the model")
	m, err := loadModel(guest.Device{Math: o.Math}, "/in/model", steps)
	if err != nil {
		return err
	}
	if err := m.UseKernels(guest.KernelVersion()); err != nil {
		return err
	}
	if err := adapt(m); err != nil {
		return err
	}
	tok := m.Tokenizer
	if tok == nil {
		if tok, err = loadTokenizer("/in/tokenizer", m.Vocab); err != nil {
			return err
		}
	}
	if err := o.Check(tok); err != nil {
		return err
	}
	if steps == 0 || steps > m.Context {
		steps = m.Context
	}
	o.Steps = steps
	if err := preparePrompts(m, tok, prompts, o); err != nil {
		return err
	}
	generated := 0
	for i, p := range prompts {
		n, err := complete(m, tok, p, o, func(done int) {
			if done%8 == 0 || done == steps {
				guest.Progress(uint64(i*steps+done), uint64(len(prompts)*steps), "tokens")
			}
			pause()
		})
		if err != nil {
			return err
		}
		generated += n
	}
	guest.Metric("tokens", float64(generated))
	return nil
}

// preparePrompts applies the chat template in place, and checks every length before any kernel is billed.
func preparePrompts(m *llm.Model, tok *tokenizer.Tokenizer, prompts []string, o llm.Options) (err error) {
	for i := range prompts {
		if o.Chat {
			prompts[i], err = chattemplate.Prompt(tok, o.System, prompts[i])
		}
		if err == nil {
			err = m.CheckPrompt(len(tok.Encode(prompts[i])), o.Steps)
		}
		if err != nil && len(prompts) > 1 {
			return fmt.Errorf("prompt %d: %w", i+1, err)
		}
	}
	return err
}

// complete prints the completion of one prompt, and returns the number of generated tokens.
func complete(
	m *llm.Model, tok *tokenizer.Tokenizer, prompt string, o llm.Options, progress func(done int),
) (generated int, err error) {
	steps, hidden := o.Steps, 0
	if o.Chat {
		hidden = len(tok.Encode(prompt))
	}
	m.Reset()
	generated, err = llm.Generate(m, tok, prompt, steps, o.Choice, func(piece string, done int) error {
		progress(done)
		if done <= hidden {
			return nil
		}
		_, err := os.Stdout.WriteString(piece)
		return err
	})
	if err != nil {
		return generated, err
	}
	fmt.Println()
	progress(steps) // Report full progress, even if generation stopped before the step limit.
	return generated, nil
}

// adapt applies the job's adapter, if it has one.
func adapt(m *llm.Model) error {
	config, err := os.Open("/in/adapter_config")
	if errors.Is(err, fs.ErrNotExist) {
		if err := m.AdaptFile("/in/adapter"); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	} else if err != nil {
		return err
	}
	defer config.Close()
	weights, err := os.Open("/in/adapter")
	if err != nil {
		return fmt.Errorf("%w: submit it with --input adapter=FILE", err)
	}
	defer weights.Close()
	return m.AdaptPEFT(weights, config)
}

func readPrompts(path string) ([]string, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return llm.ReadPrompts(f)
}

func loadModel(device guest.Device, path string, steps int) (*llm.Model, error) {
	var files []*os.File
	defer func() {
		for _, f := range files {
			f.Close()
		}
	}()
	return llm.Open(device, path, func(path string) (*io.SectionReader, error) {
		f, err := os.Open(path)
		if err != nil {
			return nil, fmt.Errorf("%w: submit it with --input %s=FILE", err, filepath.Base(path))
		}
		files = append(files, f)
		size, err := f.Seek(0, io.SeekEnd)
		return io.NewSectionReader(f, 0, size), err
	}, steps)
}

func loadTokenizer(path string, pieces int) (*tokenizer.Tokenizer, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("%w: submit it with --input tokenizer=FILE", err)
	}
	defer f.Close()
	return tokenizer.Read(f, pieces)
}
