//go:build slow && linux

package systemtest

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"idlemesh/gpu/array/testdata/maps"
)

// TestMapGivesTheNativeResults runs the calls that package array tests natively, and some that fail.
func TestMapGivesTheNativeResults(t *testing.T) {
	m := newMesh(t)
	dir, err := filepath.Abs("../../../gpu/array/testdata/maps")
	m.Check(err)
	want, err := os.ReadFile(filepath.Join(dir, "want.txt"))
	m.Check(err)
	const module = "module.wasm"
	m.Run(local, "module", "build", filepath.Join(dir, "module"))
	equal(t, "the report", m.MustExec(m.Command(local, "submit", module)).Stdout, string(want))
	equal(t, "the report on wide types", m.MustExec(m.Command(local, "submit", module, "--", "types")).Stdout,
		maps.TypesReport())
	m.Match(m.MustExec(m.Command(local, "submit", module, "--", "fail")).Stdout,
		`main.go:13: kernel gather: item 3\b.*index out of range`, `main.go:17: kernel endless: item 5\b`,
		`no kernel "unmarked"; mark`, `(?m)^3$`)
	equal(t, "the loops", m.MustExec(m.Command(local, "submit", module, "--", "loops", "0", "25")).Stdout,
		"25 loops compared\n")

	unchecked := m.Exec(m.Command(local, "submit", "--output-dir", "unchecked", module, "--", "unchecked"))
	equal(t, "the exit code after a dropped fault", unchecked.Code, 1)
	m.Match(unchecked.Stderr, `kernel gather: item 3\b.*index out of range`, `has not checked this error`)
	m.Run(local, "job", "result", m.Run(local, "job", "get", "-o", "name"), "--output-dir", "kept")
	equal(t, "the format of its output", m.ReadFile("kept/table.npy")[1:6], "NUMPY")
}

// TestRenderSurvivesItsProvider moves a picture from a killed provider. The gateway checks the result.
func TestRenderSurvivesItsProvider(t *testing.T) {
	m := newMesh(t)
	m.StartGateway("--parameter", "test_claims=false")
	m.AddTenant(tenant, 100)
	m.StartCPUProvider(provider, "--snapshot-every", "1s")
	request := func(flags ...string) []string {
		return append(flags, "render", "--", "-width", "128", "-height", "48", "-samples", "4000")
	}
	m.Run(local, request("submit", "--output-dir", "whole")...)
	whole := m.latestJob(local).Tasks[0].Receipt.Usage
	id := m.detach(request("--verify")...)
	m.Retry(tenant, "job", "result", id, "--latest", "--unverified", "--output-dir", "snapshot")
	equal(t, "the format of the snapshot's output", m.ReadFile("snapshot/picture.png")[1:4], "PNG")
	m.StopNode(provider, syscall.SIGKILL)
	m.StartCPUProvider("second")
	m.Run(tenant, "job", "wait", id)
	m.Run(tenant, "job", "result", id, "--output-dir", "moved")
	m.tool("cmp", "whole/picture.png", "moved/picture.png")
	got := m.latestJob(tenant).Tasks[0]
	if got.Attempt != 2 || got.Receipt.Usage.FLOP >= whole.FLOP || got.Check.Result != "passed" {
		t.Errorf("got %+v, want a second attempt that passes its check, with less work than %+v", got, whole)
	}
}
