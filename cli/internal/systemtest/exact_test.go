//go:build slow && linux

package systemtest

import (
	"syscall"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
)

// startExactMesh waits until its provider has proved that it computes the same bits as a CPU. PoCL counts as
// simulated, and a fake GPU has neither the speed nor the memory that it reports.
func (m mesh) startExactMesh(providerFlags ...string) {
	m.StartGateway("--simulated", "--parameter", "test_claims=false")
	m.AddTenant(tenant, 100)
	m.StartProvider(provider, providerFlags...)
	m.Until("an exact device", func() bool {
		devices := m.devices(provider)
		return len(devices) > 0 && devices[0].Exact
	})
}

// TestGenerationMovesFromCUDAToCPU moves a published model's running generation from the fake CUDA driver to the CPU.
func TestGenerationMovesFromCUDAToCPU(t *testing.T) {
	m := newPoCLMesh(t)
	model := "model=" + proctest.SmolLM(t, "q4_k_m")
	request := []string{
		"submit", "generate", "--input", model, "--", "-chat", "-prompt", "Name three rivers.", "-steps", "120",
	}
	want := m.MustExec(m.Command(local, request...)).Stdout
	m.fakeCUDA(provider, "0 89 4096 Fake GPU\n")
	m.startExactMesh("--snapshot-every", "1s")

	submit, output := m.Stream(tenant, m.Command(tenant, request...))
	m.AwaitMatch(`(\w+\W+){12}`, output)
	m.Check(m.Node(provider).Signal(syscall.SIGTERM))
	m.StartCPUProvider("cpu")
	m.Check(submit.Wait())
	equal(t, "the text", output(), want)

	// The CPU has done only the rest of the work, and the tenant has paid for the whole once. Each lease is rounded up.
	whole := m.latestJob(local).Tasks[0].Receipt.Usage
	moved := m.latestJob(tenant)
	last := moved.Tasks[0]
	if last.Attempt != 2 || last.Device.Backend != "cpu" || last.Receipt.Usage.FLOP >= whole.FLOP ||
		last.Receipt.Relaxed || moved.Spent > last.priceOf(whole.Work)+1 {
		t.Errorf("got %+v; an undisturbed run uses %+v", moved, whole)
	}
	m.checkTasks(func(t task) bool { return !t.Receipt.Relaxed },
		"generate", "--input", model, "--", "-prompt", "Hello", "-steps", "4", "-math", "f16")
	m.Run(tenant, "ledger", "verify")
}

// TestFineTuningOnOpenCLPassesItsCheck trains a published model for twenty steps, which the gateway repeats on its CPU.
func TestFineTuningOnOpenCLPassesItsCheck(t *testing.T) {
	m := newPoCLMesh(t)
	m.Timeout = 2 * time.Hour // The task and its check may each take one.
	data := m.WriteFile("data", []byte(`{"prompt": "Who pays?", "completion": " The tenant."}`+"\n"))
	request := []string{
		"finetune", "--input", "model=" + proctest.SmolLM(t, "q4_k_m"), "--input", "data=" + data,
		"--", "-steps", "20", "-batch", "1", "-length", "16",
	}
	m.Run(local, append([]string{"submit", "--output-dir", "on-cpu"}, request...)...)
	m.startExactMesh("--device", "opencl:0")
	m.Run(tenant, append([]string{"submit", "--verify", "--output-dir", "on-opencl"}, request...)...)
	m.tool("cmp", "on-cpu/adapter.safetensors", "on-opencl/adapter.safetensors")
	got := m.latestJob(tenant).Tasks[0]
	if got.Attempt != 1 || got.Device.Backend != "opencl" || got.Check.Result != "passed" {
		t.Errorf("got %+v", got)
	}
}
