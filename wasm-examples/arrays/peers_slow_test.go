//go:build slow

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"idlemesh/gpu/array"
	"idlemesh/wasm-examples/trial"
)

// A workload is a program with its input.
type workload struct {
	program string
	x       *array.Array
	n       int
	// tolerance is the difference from NumPy that rounding or sampling excuses, relative to the largest element.
	tolerance float64
}

// workloads returns sizes that take NumPy over a second, divided by the square of shrink.
func workloads(shrink int) []workload {
	rng, area := array.NewRandom(1), shrink*shrink
	clusters := rng.Normal(125_000/area, 8, 16).Add(rng.Normal(8, 16).Scale(3))
	return []workload{
		{"kmeans", clusters.Reshape(-1, 16), 20, 1e-5},
		{"pricing", array.Full(100.0), 50_000_000 / area, 1.2e-3 * float64(shrink)}, // This is four standard errors.
		{"nbody", rng.Normal(2, 3, 2048/shrink), 20, 1e-5},
		{"heat", rng.Uniform(2048/shrink, 2048/shrink), 50, 1e-5},
		{"filter", rng.Normal(16, 1<<18/area), 20, 2e-5},
	}
}

// A contest runs one workload as a sandboxed job and in the peers.
type contest struct {
	testing.TB
	workload
	dir string
	job func(args ...string) trial.Result
}

func newContest(t testing.TB, w workload) *contest {
	c := &contest{TB: t, workload: w, dir: t.TempDir()}
	c.check(w.x.Save(c.path("x")))
	input, err := os.ReadFile(c.path("x"))
	c.check(err)
	c.job = trial.PrepareTB(t, "c-shared", map[string]string{"x": string(input)})
	return c
}

func (c *contest) path(name string) string { return filepath.Join(c.dir, name+".npy") }

func (c *contest) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// runJob returns the seconds of a whole run in the sandbox, with its input and output.
func (c *contest) runJob() float64 {
	start := time.Now()
	result := c.job("-n", fmt.Sprint(c.n), c.program)
	seconds := time.Since(start).Seconds()
	c.check(os.WriteFile(c.path("job"), []byte(result.Outputs["out/result.npy"]), 0o600))
	return seconds
}

func (c *contest) runPeer(peer string) (seconds float64) {
	cmd := exec.Command("python3", "testdata/peers.py", peer, c.program, fmt.Sprint(c.n), c.path("x"), c.path(peer))
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	c.check(err)
	_, err = fmt.Sscan(string(out), &seconds)
	c.check(err)
	return seconds
}

// difference compares the job's result with another, relative to the largest element.
func (c *contest) difference(want *array.Array) float64 {
	have, _ := array.Load(c.path("job"))
	difference, err := have.Sub(want).Abs().Max().Div(want.Abs().Max()).Item()
	c.check(err)
	return difference
}

func (c *contest) compareWithNumPy() float64 {
	want, _ := array.Load(c.path("numpy"))
	difference := c.difference(want)
	if !(difference <= c.tolerance) {
		c.Errorf("the result differs from NumPy's by %g, want at most %g", difference, c.tolerance)
	}
	return difference
}

// Slow: it builds a module, and needs Python with NumPy.
func TestProgramsAgreeWithNumPy(t *testing.T) {
	for _, w := range workloads(8) {
		t.Run(w.program, func(t *testing.T) {
			c := newContest(t, w)
			c.runJob()
			c.runPeer("numpy")
			c.compareWithNumPy()
			if difference := c.difference(programs[w.program](w.x, w.n)); difference != 0 {
				t.Errorf("the native result differs from the job's by %g", difference)
			}
		})
	}
}

// BenchmarkPeers alternates between a job, NumPy and PyTorch, and reports their median times.
func BenchmarkPeers(b *testing.B) {
	for _, w := range workloads(1) {
		b.Run(w.program, func(b *testing.B) {
			c := newContest(b, w)
			c.job("-n", "1", w.program) // This compiles the module.
			var job, numpy, torch []float64
			for b.Loop() {
				job = append(job, c.runJob())
				numpy = append(numpy, c.runPeer("numpy"))
				torch = append(torch, c.runPeer("torch"))
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(median(job), "job-s")
			b.ReportMetric(median(numpy), "numpy-s")
			b.ReportMetric(median(torch), "torch-s")
			b.ReportMetric(median(numpy)/median(job), "x-numpy")
			b.ReportMetric(median(torch)/median(job), "x-torch")
			b.ReportMetric(1e6*c.compareWithNumPy(), "ppm-off")
		})
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
