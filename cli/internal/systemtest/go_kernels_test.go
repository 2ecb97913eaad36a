//go:build slow && linux

package systemtest

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// TestMapGivesTheNativeResults runs the calls that package array tests natively, and some that fail.
func TestMapGivesTheNativeResults(t *testing.T) {
	m := newMesh(t)
	dir, err := filepath.Abs("../../../gpu/array/testdata/maps")
	m.Check(err)
	want, err := os.ReadFile(filepath.Join(dir, "want.txt"))
	m.Check(err)
	module := filepath.Join(dir, "module")
	equal(t, "the report", m.MustExec(m.Command(local, "submit", module)).Stdout, string(want))
	m.Match(m.MustExec(m.Command(local, "submit", module, "--", "fail")).Stdout,
		`main.go:13: kernel gather: item 3\b.*index out of range`, `main.go:17: kernel endless: item 5\b`,
		`no kernel "unmarked"; mark`, `(?m)^3$`)
}

// TestRenderGivesTheSamePictureEverywhere compares PoCL with the CPU, and moves a picture from a killed provider. The
// gateway checks each result.
func TestRenderGivesTheSamePictureEverywhere(t *testing.T) {
	m := newPoCLMesh(t)
	m.startExactMesh("--device", "opencl:0", "--snapshot-every", "1s")
	request := func(samples string, flags ...string) []string {
		return append(flags, "render", "--", "-width", "128", "-height", "48", "-samples", samples)
	}
	compare := func(dir, backend string) task {
		m.tool("cmp", dir+"-local/picture.png", dir+"/picture.png")
		got := m.latestJob(tenant).Tasks[0]
		equal(t, "the backend of "+dir, got.Device.Backend, backend)
		equal(t, "the check of "+dir, got.Check.Result, "passed")
		return got
	}
	m.Run(local, request("16", "submit", "--output-dir", "short-local")...)
	m.Run(tenant, request("16", "submit", "--verify", "--output-dir", "short")...)
	compare("short", "opencl")

	m.Run(local, request("4000", "submit", "--output-dir", "moved-local")...)
	whole := m.latestJob(local).Tasks[0].Receipt.Usage
	id := m.detach(request("4000", "--verify")...)
	m.Retry(tenant, "job", "result", id, "--latest", "--output-dir", "snapshot")
	m.Match(m.ReadFile("snapshot/picture.png")[1:4], "PNG")
	m.StopNode(provider, syscall.SIGKILL)
	m.StartCPUProvider("cpu")
	m.Run(tenant, "job", "wait", id)
	m.Run(tenant, "job", "result", id, "--output-dir", "moved")
	if got := compare("moved", "cpu"); got.Attempt != 2 || got.Receipt.Usage.FLOP >= whole.FLOP {
		t.Errorf("got %+v, want a second attempt with less work than %+v", got, whole)
	}
}
