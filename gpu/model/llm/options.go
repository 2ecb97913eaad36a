package llm

import (
	"errors"
	"flag"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/tokenizer"
)

// Signature is a marker string that meshctl looks for in a module's binary. It identifies a module that parses
// Options and passes its model input to Open, so meshctl can validate the arguments and the model file before
// uploading the model. The string must change whenever that validation would be wrong for an older module.
const Signature = "generate, reader 2 of GGUF models"

// Options are the command-line arguments of the generate module.
type Options struct {
	Prompts []string
	Steps   int
	Chat    bool
	System  string
	Choice  SamplingParams
	Math    kernel.Math
}

// ParseOptions defines the flags of the generate module in the given flag set, and parses args.
func ParseOptions(set *flag.FlagSet, args []string) (o Options, err error) {
	set.Func("prompt", "text to continue (repeatable); runs before the lines of the prompts input",
		func(s string) error {
			o.Prompts = append(o.Prompts, s)
			return nil
		})
	set.BoolVar(&o.Chat, "chat", false, "apply the model's chat template to each prompt, and print only the reply")
	set.StringVar(&o.System, "system", "", "system message; implies -chat")
	set.IntVar(&o.Steps, "steps", 256,
		"maximum number of tokens, including the prompt; 0 means the model's full context")
	set.Var(&o.Math, "math", kernel.MathUsage)
	temperature := set.Float64("temperature", 1, "sampling temperature; 0 selects greedy decoding")
	seed := set.Uint64("seed", 1, "random seed for sampling")
	if err = set.Parse(args); err == nil && (set.NArg() > 0 || o.Steps < 0 || *temperature < 0) {
		err = errors.New("only flags are accepted, and their values must not be negative")
	}
	o.Chat, o.Choice = o.Chat || o.System != "", SamplingParams{
		Temperature: float32(*temperature), TopP: 0.9, Seed: *seed,
	}
	return o, err
}

// Check returns an error if the options need a feature that the tokenizer lacks.
func (o Options) Check(t *tokenizer.Tokenizer) error {
	if o.Chat && t.Template == "" {
		return errors.New("this model has no chat template; omit -chat, or use the instruction-tuned version")
	}
	return nil
}
