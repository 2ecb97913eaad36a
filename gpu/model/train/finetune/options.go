package finetune

import (
	"errors"
	"flag"
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/transformer"
)

// Signature is a marker string that meshctl looks for in a module's binary. It identifies a module that parses
// Options and passes its inputs to Load, so meshctl can validate both before uploading the model. The string must
// change whenever Options or Load changes what it accepts or allocates.
const Signature = "finetune, reader 3 of models and datasets"

// defaultBeta is that of TRL's DPOTrainer.
const defaultBeta = 0.1

// Options are the command-line arguments of the finetune module.
type Options struct {
	Math                 kernel.Math
	Precision            kernel.Precision
	Steps, Batch, Length int
	Rate                 float64
	Holdout              float64 // fraction of the examples for validation
	Beta                 float64 // of DPO, for preferences; zero means 0.1
	LoRA                 transformer.LoRAConfig
	// Kernels is the version of the kernel table that the device accepts. No flag sets it.
	Kernels kernel.Version
}

// ParseOptions defines the flags of the finetune module in the given flag set, and parses args.
func ParseOptions(set *flag.FlagSet, args []string) (o Options, err error) {
	set.IntVar(&o.Steps, "steps", 100, "training steps; 0 only measures the validation loss")
	set.IntVar(&o.Batch, "batch", 4, "examples in each step")
	set.IntVar(&o.Length, "length", 256, "maximum tokens in an example; longer ones are truncated")
	set.Float64Var(&o.Rate, "rate", 0.001, "learning rate")
	set.Float64Var(&o.Holdout, "holdout", 0.05,
		"fraction of the examples, at most 64, to validate on if there is no validation input")
	set.Float64Var(&o.Beta, "beta", defaultBeta,
		"for preferences, how closely the model must stay to its base (DPO's beta)")
	set.IntVar(&o.LoRA.Rank, "rank", 8, "LoRA rank")
	set.Float64Var(&o.LoRA.Alpha, "alpha", 16, "LoRA alpha; the adapter is scaled by alpha/rank")
	set.Uint64Var(&o.LoRA.Seed, "seed", 1, "random seed")
	set.Var(&o.Math, "math", kernel.MathUsage)
	set.Var(&o.Precision, "precision", kernel.PrecisionUsage)
	switch err = set.Parse(args); {
	case err != nil:
	case set.NArg() > 0:
		err = errors.New("only flags are accepted")
	case o.Steps < 0 || o.Batch < 1 || o.Batch > 1<<16 || o.Length < 2 || o.Length > 1<<16:
		err = errors.New("-steps must be at least 0, -batch between 1 and 65536, and -length between 2 and 65536")
	case !(o.Holdout >= 0 && o.Holdout < 1):
		err = errors.New("-holdout must be at least 0 and below 1")
	case !(o.Rate >= 0 && o.LoRA.Alpha > 0) || math.IsInf(o.Rate+o.LoRA.Alpha, 0):
		err = errors.New("-rate must be at least 0, and -alpha above 0")
	case !(o.Beta > 0) || math.IsInf(o.Beta, 0):
		err = errors.New("-beta must be above 0")
	}
	return o, err
}

// CheckKernels returns an error if the options need a newer version of the kernel table than Kernels.
func (o Options) CheckKernels() error { return transformer.CheckPrecision(o.Precision, o.Kernels) }

// Remedy names the flags that would lower the device memory of a run.
func (o Options) Remedy() string {
	if o.Batch > 1 && o.Length < transformer.PassTokens {
		return "-batch 1 or a smaller -length"
	}
	return "a smaller -length"
}
