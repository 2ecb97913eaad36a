// Finetune trains a LoRA adapter for a language model, which the generate module can apply.
//
// The job input "model" is a GGUF file, or a safetensors file that is accompanied by the inputs "config" and
// "tokenizer". The input "data" has one {"prompt": "…", "completion": "…"} on each line. The output is
// adapter.safetensors.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/dataset"
	"idlemesh/gpu/model/train/transformer"
	"idlemesh/gpu/model/train/weights"
	"idlemesh/sandbox/guest"
)

// options holds the command-line flags.
type options struct {
	steps, batch, length int
	rate                 float64
	lora                 transformer.LoRAConfig
}

func main() {
	var p options
	flag.IntVar(&p.steps, "steps", 100, "training steps")
	flag.IntVar(&p.batch, "batch", 4, "examples in each step")
	flag.IntVar(&p.length, "length", 256, "maximum tokens in an example; longer ones are truncated")
	flag.Float64Var(&p.rate, "rate", 0.001, "learning rate")
	flag.IntVar(&p.lora.Rank, "rank", 8, "LoRA rank")
	flag.Float64Var(&p.lora.Alpha, "alpha", 16, "LoRA alpha; the adapter is scaled by alpha/rank")
	flag.Uint64Var(&p.lora.Seed, "seed", 1, "random seed")
	flag.Parse()
	if flag.NArg() > 0 || p.steps <= 0 || p.batch <= 0 || p.length <= 1 {
		fmt.Fprintln(os.Stderr,
			"finetune: only flags are accepted; -steps and -batch must be at least 1, and -length at least 2")
		flag.Usage()
		os.Exit(2)
	}
	if err := run(p); err != nil {
		fmt.Fprintln(os.Stderr, "finetune:", err)
		os.Exit(1)
	}
}

func run(p options) error {
	all, err := readExamples()
	if err != nil {
		return err
	}
	guest.Progress(0, 0, "loading the model")
	f, err := os.Open("/in/model")
	if err != nil {
		return fmt.Errorf("%w: submit it with --input model=FILE", err)
	}
	defer f.Close()
	file, err := readModel(f)
	if err != nil {
		return err
	}
	n, err := transformer.Adapt(transformer.Base{Device: guest.Device{}, Path: "/in/model", File: file},
		p.length, p.batch, p.lora)
	if err != nil {
		return err
	}
	tok, err := tokenizer.FromGGUF(file, n.Vocab)
	if err != nil {
		return err
	}
	if err := train(n, tok, all, p); err != nil {
		return err
	}
	return save(n, "/out/adapter.safetensors")
}

func readModel(f *os.File) (*gguf.File, error) {
	st, err := f.Stat()
	if err != nil {
		return nil, err
	}
	var begin [4]byte
	if _, err := f.ReadAt(begin[:], 0); err != nil || gguf.Is(begin[:]) {
		return gguf.Read(f, st.Size())
	}
	config, err := os.ReadFile("/in/config")
	tokenizer, missing := os.ReadFile("/in/tokenizer")
	if err := cmp.Or(err, missing); err != nil {
		return nil, fmt.Errorf("%w: a model that is not GGUF needs --input config=config.json and --input tokenizer=tokenizer.json",
			err)
	}
	return huggingface.Read(f, st.Size(), config, tokenizer)
}

func readExamples() ([]dataset.Example, error) {
	f, err := os.Open("/in/data")
	if err != nil {
		return nil, fmt.Errorf("%w: submit it with --input data=FILE", err)
	}
	defer f.Close()
	return dataset.Read(f)
}

func train(n *transformer.Network, tok *tokenizer.Tokenizer, all []dataset.Example, p options) error {
	var sequences []transformer.Sequence
	for _, l := range all {
		sequences = append(sequences, l.Sequence(tok, p.length))
	}
	first, last, tokens := 0.0, 0.0, 0
	for step := range p.steps {
		batch := dataset.Batch(sequences, p.batch, step, p.lora.Seed)
		loss, err := n.Learn(batch, weights.AdamW{Rate: p.rate * min(1, float64(step+1)/10), Decay: 0.01, Clip: 1})
		if err != nil {
			return err
		}
		if step == 0 {
			first = loss
		}
		last = loss
		for _, s := range batch {
			tokens += len(s.Tokens)
		}
		if (step+1)%max(1, p.steps/10) == 0 {
			guest.Log(guest.Info, fmt.Sprintf("step %d: loss %.3f", step+1, loss))
		}
		guest.Progress(uint64(step+1), uint64(p.steps), "steps")
	}
	guest.Metric("steps", float64(p.steps))
	guest.Metric("tokens", float64(tokens))
	guest.Metric("loss", last)
	fmt.Printf("the loss went from %.3f to %.3f nats per token in %d steps\n", first, last, p.steps)
	return nil
}

func save(n *transformer.Network, path string) error {
	a, err := n.Adapter()
	if err != nil {
		return err
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(a.Write(f), f.Close())
}
