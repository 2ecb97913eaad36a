//go:build slow && linux

package systemtest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/sandbox/sandboxtest"
)

const (
	oneGPU = "0 89 8188 Fake GPU\n" // in the format of eightGPUs
	// benchmarkKernel is a fast kernel that a node's benchmark runs.
	benchmarkKernel = "gemv__Q4_K"
)

// A faultyMesh has the strict fake CUDA driver, in single-node mode and on a provider. The party cpu has no GPU.
type faultyMesh struct{ mesh }

// TestFaultyKernel makes fast kernels fault in the strict driver. A job without retries must give the CPU's bytes.
func TestFaultyKernel(t *testing.T) {
	t.Parallel()
	t.Run("one", func(t *testing.T) {
		m := newFaultyMesh(t)
		m.turnOffInSingleNodeMode(benchmarkKernel)
		m.turnOffInBenchmark()
	})
	t.Run("late", func(t *testing.T) { newFaultyMesh(t).turnOffAfterItsTrial() })
	t.Run("each", func(t *testing.T) {
		m := newFaultyMesh(t)
		m.startSelling()
		m.StopNode(provider, os.Interrupt)
		for name := range strings.FieldsSeq(m.output("cpu")) {
			t.Run(name, func(t *testing.T) {
				m := faultyMesh{mesh{m.With(t)}}
				m.turnOffInSingleNodeMode(name)
				m.turnOffOnANode(name)
			})
		}
	})
}

func newFaultyMesh(t *testing.T) faultyMesh {
	m := faultyMesh{newPoCLMesh(t)}
	m.fakeCUDA(provider, oneGPU)
	m.AddEnv(local, "LD_LIBRARY_PATH="+m.Path("lib"))
	m.WriteFile("job.wasm", sandboxtest.Build(t, "../../../gpu/device/cuda/testdata/fastkernel"))
	m.StartGateway("--parameter=test_claims=false") // A fake GPU lacks the memory that it reports.
	m.AddTenant(tenant, gpuCredits)
	return m
}

// output runs the job as a party, and returns what it prints.
func (m faultyMesh) output(party string, args ...string) string {
	submit := []string{"submit", m.Path("job.wasm"), "--retries", "0", "--"}
	return m.MustExec(m.Command(party, append(submit, args...)...)).Stdout
}

// plant makes one kernel faulty, and has the parties forget what they have learnt about kernels.
func (m faultyMesh) plant(fault string) {
	m.WriteFile("faulty", []byte(fault))
	for _, pattern := range []string{"kernels-off-*", "jit"} {
		files, _ := filepath.Glob(m.Path("*", "*", "workers", pattern))
		for _, file := range files {
			m.Check(os.RemoveAll(file))
		}
	}
}

// startSelling starts the provider, and waits until its device is for sale.
func (m faultyMesh) startSelling() (log func() string) {
	before := len(m.LogOf(provider))
	log = func() string { return m.LogOf(provider)[before:] }
	m.StartProvider(provider, "--device", "cuda:0", "--floor", "0")
	m.AwaitMatch("for sale", log)
	return log
}

func (m faultyMesh) turnOffInSingleNodeMode(name string) {
	m.plant(name)
	equal(m, "the output in single-node mode", m.output(local, name), m.output("cpu", name))
	m.StartNode(local, "--provider")
	m.Match(m.Run(local, "node", "status"), `problem: .*faulty: `+name+`;`)
	m.StopNode(local, os.Interrupt)
}

// turnOffOnANode has a job or the self-test meet the kernel, since the node has a benchmark.
func (m faultyMesh) turnOffOnANode(name string) {
	m.plant(name)
	log := m.startSelling()
	defer m.StopNode(provider, os.Interrupt)
	equal(m, "the output on a node", m.output(tenant, name), m.output("cpu", name))
	m.Match(m.Run(provider, "node", "status"), `problem: .*faulty: `+name+`;`)
	if strings.Contains(log(), "the device has failed") {
		m.Errorf("the device was withdrawn: %s", log())
	}
}

// turnOffInBenchmark starts a new provider, whose first use of the kernel is in its benchmark.
func (m faultyMesh) turnOffInBenchmark() {
	m.plant(benchmarkKernel)
	log := m.startSelling()
	m.AwaitMatch("turned off.*"+benchmarkKernel, log)
	m.Match(log(), "device measured")
	equal(m, "the output on a node", m.output(tenant, benchmarkKernel), m.output("cpu", benchmarkKernel))
	m.StopNode(provider, os.Interrupt)

	log = m.startSelling()
	m.Match(log(), "turned off.*"+benchmarkKernel)
	if strings.Contains(log(), "measuring") || m.Logged("counts as the slowest") > 0 {
		m.Errorf("the benchmark was not kept: %s", m.LogOf(provider))
	}
	m.StopNode(provider, os.Interrupt)
}

// turnOffAfterItsTrial has a kernel fault only in a shape that no trial has. The device is then measured again.
func (m faultyMesh) turnOffAfterItsTrial() {
	const name, columns = "gemv__Q8_0", "43"
	m.fakeCUDA(provider, oneGPU, "-DPREFER_FAST")
	m.plant(name + " " + columns)
	log := m.startSelling()
	equal(m, "the output", m.output(tenant, "-n", columns, name), m.output("cpu", "-n", columns, name))
	m.AwaitMatch("(?s)turned off.*"+name+".*measuring the device.*turned off since.*device measured", log)
}
