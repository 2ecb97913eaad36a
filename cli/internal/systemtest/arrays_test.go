//go:build slow && linux

package systemtest

import (
	"slices"
	"syscall"
	"testing"

	"idlemesh/gpu/array"
)

// TestArraysGiveTheSameBytesEverywhere compares array programs on PoCL with AVX2, and moves one from a killed provider.
// The gateway checks each result.
func TestArraysGiveTheSameBytesEverywhere(t *testing.T) {
	m := newPoCLMesh(t)
	m.AddEnv(local, "GODEBUG=cpu.avx512f=off")
	m.StartNode(local)
	m.startExactMesh("--device", "opencl:0", "--snapshot-every", "1s")
	// reference runs a program locally, and returns the arguments that submit it to the mesh.
	reference := func(dir string, x *array.Array, args ...string) []string {
		m.Check(x.Save(m.Path("x.npy")))
		request := append([]string{"arrays", "--input", "x=x.npy", "--"}, args...)
		m.Run(local, append([]string{"submit", "--output-dir", dir + "-local"}, request...)...)
		return append([]string{"--verify"}, request...)
	}
	compare := func(dir, backend string) task {
		m.tool("cmp", dir+"-local/result.npy", dir+"/result.npy")
		got := m.latestJob(tenant).Tasks[0]
		equal(t, "the backend of "+dir, got.Device.Backend, backend)
		equal(t, "the check of "+dir, got.Check.Result, "passed")
		return got
	}
	rng := array.NewRandom(1)
	for _, c := range []struct {
		program, n string
		x          *array.Array
	}{
		{"kmeans", "3", rng.Normal(10_000, 16)}, {"pricing", "100000", array.Full(100.0)},
		{"nbody", "3", rng.Normal(2, 3, 200)}, {"heat", "5", rng.Uniform(200, 300)}, {"filter", "1", rng.Normal(2, 20_000)},
	} {
		request := reference(c.program, c.x, "-n", c.n, c.program)
		m.Run(tenant, slices.Concat([]string{"submit", "--output-dir", c.program}, request)...)
		compare(c.program, "opencl")
	}

	id := m.detach(reference("moved", rng.Uniform(512, 512), "-n", "5", "-steps", "300", "heat")...)
	whole := m.latestJob(local).Tasks[0].Receipt.Usage
	m.Retry(tenant, "job", "result", id, "--latest", "--unverified", "--output-dir", "snapshot")
	snapshot, err := array.Load(m.Path("snapshot", "result.npy"))
	m.Check(err)
	equal(t, "the size of the snapshot's output", snapshot.Size(), 512*512)
	m.StopNode(provider, syscall.SIGKILL)
	m.StartCPUProvider("cpu")
	m.Run(tenant, "job", "wait", id)
	m.Run(tenant, "job", "result", id, "--output-dir", "moved")
	if got := compare("moved", "cpu"); got.Attempt != 2 || got.Receipt.Usage.FLOP >= whole.FLOP {
		t.Errorf("got %+v, want a second attempt with less work than %+v", got, whole)
	}
}
