package trainer

import (
	"errors"
	"flag"
	"fmt"

	"idlemesh/gpu/kernel"
)

// Options are the command-line arguments of the train module.
type Options struct {
	Plan
	Steps int
	Math  kernel.Math

	flags *flag.FlagSet
}

// ParseOptions defines the flags of the train module in the given flag set, and parses args.
func ParseOptions(set *flag.FlagSet, args []string) (o Options, err error) {
	set.IntVar(&o.Steps, "steps", 300, "training steps in this run")
	set.IntVar(&o.Dim, "width", 64, "embedding dimension")
	set.IntVar(&o.Layers, "layers", 2, "number of transformer layers")
	set.IntVar(&o.Heads, "heads", 4, "attention heads in each layer")
	set.IntVar(&o.Length, "length", 64, "sequence length in bytes, which is the model's context")
	set.IntVar(&o.Batch, "batch", 8, "sequences in each step")
	set.Float64Var(&o.Rate, "rate", 0.003, "learning rate")
	set.Var(&o.Math, "math", kernel.MathUsage)
	seed := set.Uint("seed", 1, "random seed")
	if err = set.Parse(args); err == nil && (set.NArg() > 0 || o.Steps < 0) {
		err = errors.New("only flags are accepted, and -steps must not be negative; with a checkpoint, only -steps applies")
	}
	o.Seed = uint32(*seed)
	o.flags = set
	return o, err
}

// Ignored returns a warning for each flag that was set to another value than in a checkpoint's plan, which takes
// precedence.
func (o Options) Ignored(saved Plan) (warnings []string) {
	want, got := o.byFlag(), saved.byFlag()
	o.flags.Visit(func(f *flag.Flag) {
		if want[f.Name] != got[f.Name] {
			warnings = append(warnings,
				fmt.Sprintf("-%s %s has no effect, because the checkpoint has %v", f.Name, f.Value, got[f.Name]))
		}
	})
	return warnings
}

// byFlag returns a plan by the names of its flags, in the precision of a checkpoint.
func (p Plan) byFlag() map[string]any {
	return map[string]any{
		"width": p.Dim, "layers": p.Layers, "heads": p.Heads, "length": p.Length, "batch": p.Batch,
		"rate": float32(p.Rate), "seed": p.Seed,
	}
}
