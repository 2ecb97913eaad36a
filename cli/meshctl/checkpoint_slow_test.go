//go:build slow && linux

package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A trainingJob is a step module whose state can be compared with that of a shorter run.
type trainingJob struct {
	name string
	// The args function writes the inputs of a run with the given number of steps to dir, and returns submit's
	// arguments.
	args    func(c *cluster, dir string, steps int) []string
	endless int    // a number of steps that no test waits for
	counter string // the metric that counts the steps
	state   string // an output that holds trained weights
}

var trainingJobs = []trainingJob{
	{"onnx", onnxTrainingArgs, 5000, "samples", "model.onnx.state/w.npy"},
	{"finetune", finetuneArgs, 1_000_000, "steps", "adapter.safetensors"},
}

func onnxTrainingArgs(c *cluster, dir string, steps int) []string {
	const n = 640
	initial := make([]float32, n*n)
	for i := range initial {
		initial[i] = float32(math.Sin(float64(i * i)))
	}
	g := onnxtest.Graph{
		Inputs: onnxtest.Values(onnx.Float32, "x"), Outputs: onnxtest.Values(onnx.Float32, "y"),
		Weights: []onnx.Tensor{onnx.FromFloat32("initial", []int{n, n}, initial)},
		Code: `w = idlemesh.Variable initial; square = MatMul w w; moved = Add square x; next = Tanh moved
			y = idlemesh.Assign x w next`,
	}
	c.Check(os.MkdirAll(filepath.Join(dir, "x"), 0o700))
	c.Check(os.WriteFile(filepath.Join(dir, "step.onnx"), g.Model(), 0o600))
	for i := range steps {
		var sample bytes.Buffer
		c.Check(onnx.WriteNPY(&sample, onnx.FromFloat32("x", []int{1}, []float32{float32(i % 7)})))
		c.Check(os.WriteFile(filepath.Join(dir, "x", fmt.Sprintf("%06d.npy", i)), sample.Bytes(), 0o600))
	}
	return []string{filepath.Join(dir, "step.onnx"), "--input", "x=" + filepath.Join(dir, "x")}
}

func finetuneArgs(c *cluster, dir string, steps int) []string {
	model, _ := modeltest.Both(c, gguf.F32)
	c.Check(os.WriteFile(filepath.Join(dir, "model"), model, 0o600))
	c.Check(os.WriteFile(filepath.Join(dir, "data"), []byte(`{"prompt": "a", "completion": "b abc"}`), 0o600))
	return []string{
		"finetune", "--input", "model=" + filepath.Join(dir, "model"), "--input", "data=" + filepath.Join(dir, "data"),
		"--arg=-steps", fmt.Sprint("--arg=", steps),
	}
}

// A trainingResult is what `job result` has printed and saved.
type trainingResult struct {
	Stopped bool
	Metrics []record.Metric
	files   map[string]string
	steps   int
	flop    uint64 // in the receipt; zero without one
}

// submitTraining deletes the job's inputs once it is submitted, because a result must not need them.
func (c *cluster) submitTraining(j trainingJob, steps int, flags ...string) string {
	dir := c.TempDir()
	defer os.RemoveAll(dir)
	submit := []string{"submit", "--detach", "-o", "name", "--max-total", "20"}
	return c.Run("t", slices.Concat(submit, j.args(c, dir, steps), flags)...)
}

func (c *cluster) trainingResult(j trainingJob, id string, flags ...string) trainingResult {
	c.Helper()
	dir := c.TempDir()
	r := trainingResult{files: map[string]string{}}
	c.Decode(&r, "t", append([]string{"job", "result", id, "--output-dir", dir}, flags...)...)
	c.Check(fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(filepath.Join(dir, name))
		r.files[name] = string(b)
		return err
	}))
	if raw, ok := r.files["receipt.cwt"]; ok {
		receipt, err := record.Open[record.Receipt](record.Raw(raw))
		c.Check(err)
		r.flop = receipt.Value.Usage.FLOP
	}
	for _, namesTheJob := range []string{"receipt.cwt", "proof.tlog", ".outputs.json"} {
		delete(r.files, namesTheJob)
	}
	for _, m := range r.Metrics {
		if m.Name == j.counter {
			r.steps = int(m.Value)
		}
	}
	if r.steps == 0 || r.files[j.state] == "" {
		c.Fatalf("%s has %d steps and the outputs %v", id, r.steps, slices.Sorted(maps.Keys(r.files)))
	}
	return r
}

// compareWithUndisturbed runs the same number of steps again.
func (c *cluster) compareWithUndisturbed(j trainingJob, what string, got trainingResult) {
	c.Helper()
	id := c.submitTraining(j, got.steps)
	c.Run("t", "job", "wait", id)
	want := c.trainingResult(j, id)
	if !maps.Equal(got.files, want.files) {
		c.Errorf("%s, %s: the outputs differ from those of %d undisturbed steps", j.name, what, got.steps)
	}
	if got.flop != 0 && got.flop != want.flop {
		c.Errorf("%s, %s: %d FLOP are billed, but its %d steps have %d", j.name, what, got.flop, got.steps, want.flop)
	}
	c.Logf("%s, %s: step %d, %d files, %d FLOP billed", j.name, what, got.steps, len(got.files), got.flop)
}

type jobStatus struct {
	Stopped bool
	Spent   record.Amount `json:"spent_ucr"`
	Tasks   []struct {
		State string
		Done  int
	}
}

func (c *cluster) jobStatus(id string) (s jobStatus) {
	c.Decode(&s, "t", "job", "get", id)
	return s
}

func (c *cluster) awaitSteps(id string, steps int) {
	c.Until("progress", func() bool { return c.jobStatus(id).Tasks[0].Done >= steps })
}

// exitCode runs a command of the tenant.
func (c *cluster) exitCode(args ...string) int {
	return c.Exec(c.Command("t", args...)).Code
}

func newTrainingCluster(t *testing.T, providerFlags ...string) *cluster {
	// A budget must last for a minute of the reference GPU, which is therefore made slow.
	c := newCluster(proctest.New(t), 1, func(p *record.Params) { p.FLOPS, p.Bandwidth = 1e9, 1e7 })
	c.StartCPUProvider("p", providerFlags...)
	c.AddTenant("t", 100)
	c.Until("an offer", func() bool { return c.exitCode("submit", "hello", "--dry-run") == 0 })
	return c
}

// TestInterruptedJobGivesItsLastBilledStep ends training jobs in each way that a tenant can, with default flags.
//
// Slow: It starts four nodes, and builds and compiles two large modules.
func TestInterruptedJobGivesItsLastBilledStep(t *testing.T) {
	t.Parallel()
	c := newTrainingCluster(t)
	for _, j := range trainingJobs {
		id := c.submitTraining(j, j.endless)
		c.awaitSteps(id, 20)
		c.Run("t", "job", "stop", id)
		c.Run("t", "job", "wait", id)
		c.Run("t", "job", "stop", id)
		stopped := c.trainingResult(j, id)
		if !stopped.Stopped || !c.jobStatus(id).Stopped {
			t.Errorf("%s: the job is not shown as stopped", j.name)
		}
		c.compareWithUndisturbed(j, "stopped", stopped)

		id = c.submitTraining(j, j.endless)
		c.awaitSteps(id, 20)
		c.Run("t", "job", "cancel", id)
		if code := c.exitCode("job", "wait", id); code != 1 || c.jobStatus(id).Stopped {
			t.Errorf("%s: a cancelled job exits with %d", j.name, code)
		}
		c.compareWithUndisturbed(j, "cancelled", c.trainingResult(j, id, "--latest"))

		id = c.submitTraining(j, j.endless, "--timeout", "5s")
		if code := c.exitCode("job", "wait", id); code != 124 {
			t.Errorf("%s: a job that times out exits with %d", j.name, code)
		}
		c.compareWithUndisturbed(j, "timed out", c.trainingResult(j, id, "--latest"))

		id = c.submitTraining(j, j.endless, "--max-total", "0.004")
		c.Until("the budget to run out", func() bool {
			return c.jobStatus(id).Tasks[0].State == "paused" && c.exitCode("job", "result", id, "--latest") == 0
		})
		paused := c.trainingResult(j, id, "--latest")
		c.Run("t", "job", "cancel", id)
		spent := c.trainingResult(j, id, "--latest")
		if spent.steps != paused.steps {
			t.Errorf("%s: the job paused at step %d, but ended at %d", j.name, paused.steps, spent.steps)
		}
		c.compareWithUndisturbed(j, "out of budget", spent)
	}
	observer := c.observer()
	c.checkLedger(observer, "t")
	checks := c.entries(observer, wire.QueryRequest{Kind: record.TypeCheck})
	for _, e := range checks {
		if result := e.Value.Check.Result; result != record.CheckPassed {
			t.Errorf("the check of %s ended as %v", e.Value.Check.Job.JobID(), result)
		}
	}
	if len(checks) < 8 {
		t.Errorf("only %d tasks were checked", len(checks))
	}
}

// TestCheckpointOutlivesProviderAndGateway reads the checkpoint of a running job, and again after its provider was
// killed and its gateway restarted. The tenant pays for the lost attempt up to that checkpoint.
//
// Slow: It starts four nodes, and builds and compiles two large modules.
func TestCheckpointOutlivesProviderAndGateway(t *testing.T) {
	t.Parallel()
	c := newTrainingCluster(t, "--snapshot-every", "1s")
	for _, j := range trainingJobs {
		id := c.submitTraining(j, j.endless, "--retries", "0")
		c.Until("a checkpoint", func() bool { return c.exitCode("job", "result", id, "--latest") != 5 })
		running := c.trainingResult(j, id, "--latest")
		c.StopNode("p", syscall.SIGKILL)
		if code := c.exitCode("job", "wait", id); code != 1 {
			t.Errorf("%s: a lost job exits with %d", j.name, code)
		}
		c.StopNode("a", syscall.SIGKILL)
		c.StartNode("a")
		c.StartNode("p")
		lost := c.trainingResult(j, id, "--latest")
		if spent := c.jobStatus(id).Spent; spent == 0 || lost.steps < running.steps {
			t.Errorf("%s: step %d after step %d, for %v credits", j.name, lost.steps, running.steps, spent)
		}
		c.Until("an offer", func() bool { return c.exitCode("submit", "hello", "--dry-run") == 0 })
		c.compareWithUndisturbed(j, "running", running)
		c.compareWithUndisturbed(j, "lost", lost)

		var erased struct {
			Bytes int `json:"erased_bytes"`
		}
		c.Decode(&erased, "t", "job", "erase", id)
		if _, err := c.Try("t", "job", "result", id, "--latest"); err == nil ||
			!strings.Contains(err.Error(), "has no checkpoint") || erased.Bytes < len(lost.files[j.state]) {
			t.Errorf("%s: after erasing %d bytes: %v", j.name, erased.Bytes, err)
		}
	}
}
