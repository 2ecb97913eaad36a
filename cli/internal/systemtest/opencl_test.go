//go:build slow && linux

package systemtest

import (
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
)

// local is a party in single-node mode, whose results on the CPU are the reference.
const local = "local"

// newPoCLMesh returns a mesh that leaves PoCL the minutes that it needs to fill an empty cache.
func newPoCLMesh(t *testing.T) mesh {
	proctest.Need(t, "/etc/OpenCL/vendors/pocl.icd")
	m := newMesh(t)
	m.Timeout = 15 * time.Minute
	return m
}

// TestOpenCLNode runs jobs on a node with an OpenCL device, and compares their output with the CPU's.
func TestOpenCLNode(t *testing.T) {
	t.Parallel()
	t.Run("shared-cache", func(t *testing.T) { newPoCLMesh(t).trainOnOpenCL() })
	t.Run("empty-cache", func(t *testing.T) { // On a provider's first day, the worker must compile every kernel.
		m := newPoCLMesh(t)
		m.AddEnv(provider, "POCL_CACHE_DIR="+m.Path("kernels"))
		m.trainOnOpenCL()
	})
	t.Run("published-model", func(t *testing.T) {
		newPoCLMesh(t).compareOpenCL("submit", "generate", "--input", "model="+proctest.SmolLM(t, "q4_k_m"), "--",
			"-chat", "-prompt", "Name three rivers.", "-steps", "80", "-temperature", "0")
	})
}

// TestOwnGPUIsTestedForTheFirstExactJob covers single-node mode, in which the node takes no self-test at its start.
func TestOwnGPUIsTestedForTheFirstExactJob(t *testing.T) {
	t.Parallel()
	m := newPoCLMesh(t)
	m.compareOpenCL(m.smallTraining("--exact")...)
	equal(m, "relaxed", m.latestJob(provider).Tasks[0].Receipt.Relaxed, false)
}

func (m mesh) trainOnOpenCL() {
	m.compareOpenCL(m.smallTraining("--transcript")...)
	m.Run(provider, "job", "replay")
	m.Run(provider, "job", "replay", "--compute")
	m.Match(m.LogOf(provider), "lease ended")
}

// compareOpenCL starts the node, and requires a command to print the same there as on the CPU.
func (m mesh) compareOpenCL(args ...string) {
	m.StartNode(provider, "--device", "opencl:0")
	m.AwaitLog(provider, "for sale")
	got := m.Run(provider, args...)
	m.Match(got, ".")
	equal(m, "the backend", m.latestJob(provider).Tasks[0].Device.Backend, "opencl")
	equal(m, "the output", got, m.Run(local, args...))
}
