package job

import (
	"flag"
	"io"

	"idlemesh/gpu/kernel"
)

// Flags holds the arguments of the runner.
type Flags struct {
	Math      kernel.Math
	Precision kernel.Precision
	Samples   string // positions with commas between them; empty for all
	KeepAll   bool   // is for dry runs, which have no real metrics and may skip samples
}

// Register defines the flags in a set.
func (f *Flags) Register(set *flag.FlagSet) {
	set.Var(&f.Math, "math", kernel.MathUsage)
	set.Var(&f.Precision, "precision", kernel.PrecisionUsage)
	set.StringVar(&f.Samples, "samples", "", "Run only the samples at these `POSITIONS`, which commas separate")
	set.BoolVar(&f.KeepAll, "keep-all", false, "Take every checkpoint after the last sample, to meter the most work")
}

// ParseFlags reads the arguments of a job as the runner will.
func ParseFlags(args []string) (f Flags, err error) {
	set := flag.NewFlagSet("onnx", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	f.Register(set)
	err = set.Parse(args)
	return f, err
}
