package node_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// wantProblem requires a node to report a problem of the given kind whose detail contains a text, and returns it.
func wantProblem(t *testing.T, n *meshtest.Node, kind wire.ProblemKind, text string) wire.Problem {
	t.Helper()
	all := n.Problems()
	i := slices.IndexFunc(all, func(p wire.Problem) bool { return p.Kind == kind && strings.Contains(p.Detail, text) })
	if i < 0 {
		t.Fatalf("want the problem %s with %q, got %+v", kind, text, all)
	}
	return all[i]
}

func wantNoProblems(t *testing.T, nodes ...*meshtest.Node) {
	t.Helper()
	for _, n := range nodes {
		if all := n.Problems(); len(all) > 0 {
			t.Errorf("node %s reports %+v", n.ID().Short(), all)
		}
	}
}

// wantDone requires a job to finish and its output to be readable, and returns the job's events.
func wantDone(t *testing.T, c *client.Client, job record.Ref) []wire.JobEvent {
	t.Helper()
	all := watchToEnd(t, c, job)
	if end := first(all, wire.Ended); end.Reason != record.Finished {
		t.Fatalf("the job ended as %v: %v", end.Reason, end.Err)
	}
	if out := stdoutOf(t, c, first(all, wire.Settled).Receipt); out != "done\n" {
		t.Errorf("the job printed %q", out)
	}
	return all
}

// breakBlobStore makes the creation of files in a node's blob store fail, and returns the function that repairs it.
func breakBlobStore(t *testing.T, n *meshtest.Node) (repair func()) {
	dirs := []string{filepath.Join(n.Config.Dir, "blobs", "tmp"), filepath.Join(n.Config.Dir, "blobs", "part"),
		filepath.Join(n.Config.Dir, "blobs", "small")}
	for _, dir := range dirs {
		must(t, os.Rename(dir, dir+".away"))
	}
	return func() {
		for _, dir := range dirs {
			must(t, os.Rename(dir+".away", dir))
		}
	}
}

func TestOutputsAreReadFromAStandbyWhileTheGatewayIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}, seller(10, 0))
		c, r := m.FundedClient(), steps(1)
		want := strings.Repeat("x", 40_000)
		r.Module = meshtest.Guest{Steps: 1, Pause: time.Second, Says: want}.Wasm()
		job := submit(t, c, r)
		m.Gate.FillDisk(true)
		if got := stdoutOf(t, c, first(watchToEnd(t, c, job), wire.Settled).Receipt); got != want {
			t.Errorf("read %d bytes of output, want %d", len(got), len(want))
		}
	})
}
