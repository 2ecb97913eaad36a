package node_test

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
)

const afterRetention = 8 * 24 * time.Hour

// cleanAndReturn switches a mesh off, frees its caches, and returns a client once it has run for a few sweeps again.
func cleanAndReturn(t *testing.T, m *meshtest.Mesh, c *client.Client, absence time.Duration) *client.Client {
	t.Helper()
	must(t, c.Close())
	nodes := append(m.Sellers[:len(m.Sellers):len(m.Sellers)], m.Gate)
	for _, n := range nodes {
		n.Stop()
	}
	time.Sleep(absence)
	for _, n := range nodes {
		orFatal(node.FreeCaches(n.Config.Dir))(t)
	}
	for _, n := range nodes {
		n.Start()
	}
	time.Sleep(2*time.Minute + time.Second)
	return m.Client(m.Tenant)
}

func TestSleepingStateOutlivesTheDefaultRetentionAndAClean(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0))
		fill(s)
		time.Sleep(untilAsleep)
		s.c = cleanAndReturn(t, s.m, s.c, afterRetention)
		s.callFor(time.Second)

		time.Sleep(untilAsleep)
		for range 2 { // The service expires during the first absence.
			s.c = cleanAndReturn(t, s.m, s.c, 5*afterRetention)
		}
		saved := orFatal(s.c.Checkpoints(t.Context(), s.info()))(t)
		if len(saved) != 1 || saved[0].Calls != s.calls || s.info().Reason != record.Expired {
			t.Fatalf("the tenant can fetch %+v of %+v", saved, s.info())
		}
		must(t, s.c.Fetch(t.Context(), saved[0].Blob, nil))
		must(t, s.c.Fetch(t.Context(), orFatal(s.c.Body(t.Context(), s.info().Terms))(t).Module, nil))
		orFatal(s.c.Erase(t.Context(), s.job, s.info().Terms))(t)
		if s.m.Client(s.m.Tenant).Fetch(t.Context(), saved[0].Blob, nil) == nil {
			t.Error("the state has outlived its erasure")
		}
	})
}

// readFile returns the only output file of a job.
func readFile(t *testing.T, c *client.Client, job record.Ref) ([]byte, error) {
	t.Helper()
	for task, err := range c.Tasks(t.Context(), job) {
		must(t, err)
		m, err := c.Manifest(t.Context(), task.Receipt.Value)
		if err != nil {
			return nil, err
		}
		var content bytes.Buffer
		err = c.Read(t.Context(), m.Outputs[0].Blob, 0, &content, nil)
		return content.Bytes(), err
	}
	t.Fatal("the job has no task")
	return nil, nil
}

func TestFilesOutliveTheDefaultRetentionUntilTheyAreDownloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		run := func(retention time.Duration) record.Ref {
			job := submit(t, c, client.Request{Module: meshtest.FileWriter(), MaxPrice: meshtest.Price, Retention: retention})
			until(t, c, job, wire.Ended)
			return job
		}
		unfetched, fetched, chosen := run(0), run(0), run(7*24*time.Hour)
		orFatal(readFile(t, c, fetched))(t)
		c = cleanAndReturn(t, m, c, time.Hour) // The restart replays the ends of the jobs.
		c = cleanAndReturn(t, m, c, afterRetention)
		for name, job := range map[string]record.Ref{"a downloaded file": fetched, "a chosen retention": chosen} {
			if _, err := readFile(t, c, job); err == nil {
				t.Errorf("%s has outlived its time", name)
			}
		}
		if content, err := readFile(t, c, unfetched); err != nil || len(content) == 0 {
			t.Fatalf("the file that nobody has downloaded: %q, %v", content, err)
		}
		c = cleanAndReturn(t, m, c, 3*time.Hour)
		if _, err := readFile(t, c, unfetched); err == nil {
			t.Error("the file stays after its download")
		}
	})
}

func TestFullQuotaNamesTheJobsToFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const quota = 1 << 20
		m := meshtest.NewLayout(t, meshtest.Layout{
			Keepers: 1, Gateways: 1, Configure: func(n *meshtest.Node) { n.Config.Quota = quota },
		}, seller(10, 0))
		c := m.FundedClient()
		r := client.Request{Module: meshtest.FileWriter(), MaxPrice: meshtest.Price}
		job := submit(t, c, r)
		until(t, c, job, wire.Ended)
		const fileSize = 60_000
		input := make([]byte, quota-fileSize/2)
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(input)), nil }
		r.Inputs, r.Preflight = []client.Input{{Name: "large", Open: open}}, true
		_, err := c.Submit(t.Context(), r)
		if e, ok := errors.AsType[*wire.Error](err); !ok || !strings.Contains(e.Next, job.JobID()) {
			t.Errorf("the refusal is %+v", err)
		}
	})
}
