package job

import (
	"flag"
	"io"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

// Flags holds the arguments of the runner.
type Flags struct {
	Math      kernel.Math
	Precision kernel.Precision
	Autocast  bool
	Samples   string // positions with commas between them; empty for all
	KeepAll   bool   // is for dry runs, which have no real metrics and may skip samples
}

// Register defines the flags in a set.
func (f *Flags) Register(set *flag.FlagSet) {
	set.Var(&f.Math, "math", kernel.MathUsage)
	set.Var(&f.Precision, "precision", kernel.PrecisionUsage)
	set.BoolVar(&f.Autocast, "autocast", false, "Compute in 16 bits where a graph from PyTorch asks for them")
	set.StringVar(&f.Samples, "samples", "", "Run only the samples at these `POSITIONS`, which commas separate")
	set.BoolVar(&f.KeepAll, "keep-all", false, "Take every checkpoint after the last sample, to meter the most work")
}

// Target returns the target for a device with the given backend and version of the kernel table.
func (f Flags) Target(backend string, kernels kernel.Version) onnx.Target {
	return onnx.Target{Backend: backend, Kernels: kernels, Math: f.Math, Precision: f.Precision, Autocast: f.Autocast}
}

// Targets returns one target for each way in which the runner can run a model with these flags.
func (f Flags) Targets(m *onnx.Model) (all []onnx.Target) {
	for _, t := range m.Targets(f.Math, f.Precision) {
		all = append(all, f.Target(t.Backend, t.Kernels))
	}
	return all
}

// ParseFlags reads the arguments of a job as the runner will.
func ParseFlags(args []string) (f Flags, err error) {
	set := flag.NewFlagSet("onnx", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	f.Register(set)
	err = set.Parse(args)
	return f, err
}
