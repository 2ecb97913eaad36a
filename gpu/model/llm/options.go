package llm

import (
	"errors"
	"flag"

	"idlemesh/gpu/model/tokenizer"
)

// Signature stands in a module that takes Options and gives its input model to Open, so that what
// submits it can try both first. It changes with what they accept and need.
const Signature = "generate, reader 2 of GGUF models"

// Options are the arguments of the program generate.
type Options struct {
	Prompts []string
	Steps   int
	Chat    bool
	System  string
	Choice  SamplingParams
}

// ParseOptions defines the flags in set and reads args.
func ParseOptions(set *flag.FlagSet, args []string) (o Options, err error) {
	set.Func("prompt", "text to continue; more of them make more texts, before those of the input prompts", func(s string) error {
		o.Prompts = append(o.Prompts, s)
		return nil
	})
	set.BoolVar(&o.Chat, "chat", false, "ask each prompt by the model's chat template, and print only the answer")
	set.StringVar(&o.System, "system", "", "system message; implies -chat")
	set.IntVar(&o.Steps, "steps", 256, "tokens to write, prompt included; 0 means the model's whole context")
	temperature := set.Float64("temperature", 1, "0 takes the likeliest token, 1 draws by the model's odds")
	seed := set.Uint64("seed", 1, "equal seeds write equal texts")
	if err = set.Parse(args); err == nil && (set.NArg() > 0 || o.Steps < 0 || *temperature < 0) {
		err = errors.New("takes flags only, and none below 0")
	}
	o.Chat, o.Choice = o.Chat || o.System != "", SamplingParams{Temperature: float32(*temperature), TopP: 0.9, Seed: *seed}
	return o, err
}

// Check refuses what a model with that vocabulary cannot do.
func (o Options) Check(t *tokenizer.Tokenizer) error {
	if o.Chat && t.Template == "" {
		return errors.New("this model has no chat template: leave out -chat, or take its instruct version")
	}
	return nil
}
