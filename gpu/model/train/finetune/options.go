package finetune

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/transformer"
)

// Signature is a marker string that meshctl looks for in a module's binary. It identifies a module that parses
// Options and passes its inputs to Load, so meshctl can validate both before uploading the model. The string must
// change whenever Options or Load changes what it accepts or allocates.
const Signature = "finetune, reader 5 of models and datasets"

// defaultBeta is the default strength with which DPO keeps a model close to its reference. TRL's DPOTrainer has the
// same.
const defaultBeta = 0.1

// preferenceRate is the default learning rate for preferences. It is lower, because DPO's loss sums over a reply.
const preferenceRate = 0.0001

// Without their flags, the steps and the length grow from these values until every example is seen whole.
const leastSteps, leastLength, leastPreferenceLength = 100, 256, 1024

const maxLength = 1 << 16

// Options are the command-line arguments of the finetune module.
type Options struct {
	Math                 kernel.Math
	Precision            kernel.Precision
	Steps, Batch, Length int
	Rate                 float64
	Holdout              float64 // fraction of the examples for validation
	Beta                 float64 // of DPO, for preferences; zero means 0.1
	LoRA                 transformer.LoRAConfig
	Ignore               string // keys of the data, separated by commas
	// Kernels is the version of the kernel table that the device accepts. No flag sets it.
	Kernels kernel.Version

	// The unset field names the flags that ParseOptions has not seen, separated by spaces. Load chooses their values.
	unset string
}

// ParseOptions defines the flags of the finetune module in the given flag set, and parses args.
func ParseOptions(set *flag.FlagSet, args []string) (o Options, err error) {
	o = Options{
		Steps: leastSteps, Batch: 4, Length: leastLength, Rate: 0.001, Holdout: 0.05, Beta: defaultBeta,
		LoRA: transformer.LoRAConfig{Rank: 8, Alpha: 16, Seed: 1},
	}
	o.register(set)
	if err := set.Parse(args); err != nil {
		return o, err
	} else if set.NArg() > 0 {
		return o, errors.New("only flags are accepted")
	}
	seen := map[string]bool{}
	set.Visit(func(f *flag.Flag) { seen[f.Name] = true })
	set.VisitAll(func(f *flag.Flag) {
		if !seen[f.Name] {
			o.unset += f.Name + " "
		}
	})
	return o, o.check()
}

// register defines the flags, with the current values as their defaults.
func (o *Options) register(set *flag.FlagSet) {
	set.IntVar(&o.Steps, "steps", o.Steps,
		"training steps in this run; 0 only measures the validation loss; the default grows to one epoch")
	set.IntVar(&o.Batch, "batch", o.Batch, "examples in each step")
	set.IntVar(&o.Length, "length", o.Length,
		"maximum tokens in an example; longer ones are truncated; the default grows to the longest example")
	set.Float64Var(&o.Rate, "rate", o.Rate, fmt.Sprint("learning rate; for preferences ", preferenceRate))
	set.Float64Var(&o.Holdout, "holdout", o.Holdout,
		"fraction of the examples, at most 64, to validate on if there is no validation input")
	set.Float64Var(&o.Beta, "beta", o.Beta, "for preferences, how closely the model must stay to its base (DPO's beta)")
	set.IntVar(&o.LoRA.Rank, "rank", o.LoRA.Rank, "LoRA rank")
	set.Float64Var(&o.LoRA.Alpha, "alpha", o.LoRA.Alpha, "LoRA alpha; the adapter is scaled by alpha/rank")
	set.Uint64Var(&o.LoRA.Seed, "seed", o.LoRA.Seed, "random seed")
	set.StringVar(&o.Ignore, "ignore", o.Ignore, "keys of the data to leave out, separated by commas")
	set.Var(&o.Math, "math", kernel.MathUsage)
	set.Var(&o.Precision, "precision", kernel.PrecisionUsage)
}

func (o Options) isSet(flag string) bool { return !slices.Contains(strings.Fields(o.unset), flag) }

// lasting returns the flags that a continued run inherits from its checkpoint. Their values are the fields of o.
func (o *Options) lasting() (all []*flag.Flag) {
	var set flag.FlagSet
	o.register(&set)
	set.VisitAll(func(f *flag.Flag) {
		if f.Name != "steps" && f.Name != "math" && f.Name != "ignore" {
			all = append(all, f)
		}
	})
	return all
}

// inherit gives the flags that are not set the values of a checkpoint or an adapter, which is named as the source. It
// returns a warning for each flag that replaces such a value.
func (o *Options) inherit(source string, values map[string]string) (warnings []string, _ error) {
	for _, f := range o.lasting() {
		switch value, ok := values[f.Name]; {
		case !ok || value == f.Value.String():
		case !o.isSet(f.Name):
			if err := f.Value.Set(value); err != nil {
				return nil, fmt.Errorf("the %s has the invalid -%s %.40q", source, f.Name, value)
			}
		case f.Name == "rank" || f.Name == "alpha":
			return nil, fmt.Errorf("the %s has -%s %.40s, which cannot change; leave the flag out", source, f.Name, value)
		default:
			warnings = append(warnings, fmt.Sprintf("-%s %s replaces the %s's %.40s", f.Name, f.Value, source, value))
		}
	}
	if err := o.check(); err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	return warnings, nil
}

func (o *Options) usePreferenceDefaults() {
	if !o.isSet("rate") {
		o.Rate = preferenceRate
	}
	if !o.isSet("length") {
		o.Length = leastPreferenceLength
	}
}

// check returns an error that names the flag of an option whose value is out of range.
func (o Options) check() (err error) {
	switch {
	case o.Steps < 0 || o.Batch < 1 || o.Batch > 1<<16 || o.Length < 2 || o.Length > maxLength:
		err = errors.New("-steps must be at least 0, -batch between 1 and 65536, and -length between 2 and 65536")
	case !(o.Holdout >= 0 && o.Holdout < 1):
		err = errors.New("-holdout must be at least 0 and below 1")
	case !(o.Rate >= 0 && o.LoRA.Alpha > 0) || math.IsInf(o.Rate+o.LoRA.Alpha, 0):
		err = errors.New("-rate must be at least 0, and -alpha above 0")
	case !(o.Beta > 0) || math.IsInf(o.Beta, 0):
		err = errors.New("-beta must be above 0")
	}
	return err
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
