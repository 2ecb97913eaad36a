//go:build slow

package servecmd

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	"idlemesh/gpu/model/gguf"
)

// openJobs returns the account's jobs that the ledger has not closed.
func (m *mesh) openJobs() (open []string) {
	var jobs []struct{ Job, State string }
	m.Decode(&jobs, gateway, "job", "list")
	for _, j := range jobs {
		if j.State == "running" || j.State == "waiting" {
			open = append(open, j.Job)
		}
	}
	return open
}

// The server is killed twice during a batch. Its replicas are silver, so the batch has bronze ones of its own.
//
// Slow: It serves a model on a mesh of processes.
func TestServeRecoversFromKills(t *testing.T) {
	t.Parallel()
	m := newMesh(t, 2)
	m.add("m", small(gguf.Q8))
	onDemandKey := m.Key
	m.Key = m.Run(gateway, "key", "api", "new", "night", "-o", "name")
	serve := func() {
		m.serveWith("--tier", "silver", "--min-replicas", "2", "--max-replicas", "2")
		m.await(m.URL+"/models/m", `"replicas":2`)
	}
	serve()
	b := m.createBatch()
	await := func(completed int) {
		m.Until("progress", func() bool {
			m.Check(json.Unmarshal([]byte(m.get(m.URL+"/batches/"+b.ID)), &b))
			return b.Counts.Completed > completed || b.Status != "in_progress"
		})
	}
	for range 2 {
		await(b.Counts.Completed + 100)
		if b.Status != "in_progress" {
			t.Fatalf("the batch is already %s", b.Status)
		}
		m.server.Stop(os.Kill)
		orphans := m.openJobs()
		serve()
		open := m.openJobs()
		if len(orphans) < 3 || slices.ContainsFunc(orphans, func(job string) bool { return slices.Contains(open, job) }) {
			t.Errorf("the killed server left the replicas %v, and %v are open after the restart", orphans, open)
		}
	}
	await(batchRequests)
	m.checkBatch(b, onDemandKey)
	m.Check(m.server.Stop(os.Interrupt))
	if open := m.openJobs(); len(open) > 0 {
		t.Errorf("the replicas %v outlived the server", open)
	}
}
