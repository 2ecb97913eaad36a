package check_test

import (
	"bytes"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

var modelFile = flag.String("model", "", "GGUF `file` for BenchmarkTrace")

// BenchmarkTrace runs a language model in pairs of runs with and without a trace, and reports the median ratio of their
// times.
func BenchmarkTrace(b *testing.B) {
	weights, err := os.ReadFile(*modelFile)
	if err != nil {
		b.Skipf("-model is required: %v", err)
	}
	module := meshtest.BuildExample(b, "generate", "c-shared")
	x := newBench(b, worker.InProcess)
	body := record.Body{Module: x.put(module), Inputs: []record.Input{{Name: "model", Blob: x.put(weights)}}}
	for name, args := range map[string][]string{
		"decode":  {"-prompt", "1, 2, 3, 4,", "-steps", "128", "-temperature", "0"},
		"prefill": {"-prompt", "Once" + strings.Repeat(" again", 511), "-steps", "513"},
	} {
		body.Args = args
		x.time(body, nil) // The first run compiles the module and loads the weights.
		b.Run(name, func(b *testing.B) {
			var ratios []float64
			for b.Loop() {
				plain, traced := x.time(body, nil), x.time(body, &x.tracing)
				traced, plain = traced+x.time(body, &x.tracing), plain+x.time(body, nil)
				ratios = append(ratios, traced.Seconds()/plain.Seconds())
			}
			slices.Sort(ratios)
			b.ReportMetric(ratios[len(ratios)/2], "traced/plain")
		})
	}
}

func (b *bench) time(body record.Body, tracing *sandbox.Tracing) time.Duration {
	h := recordingHost{taskspec.NewFiles(b.checker.Blobs), map[string]*bytes.Buffer{}, nil, nil}
	defer h.Close()
	s, err := h.Spec(taskspec.Task{Body: body}, b.checker.Params)
	s.Trace = tracing
	begin := time.Now()
	if res, errRun := b.provider.Execute(b.Context(), "tenant", s, h); err != nil || errRun != nil || res.Exit != 0 {
		b.Fatal(err, errRun, res, h.buffer("stderr"))
	}
	return time.Since(begin)
}
