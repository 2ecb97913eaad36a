package node_test

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A finishedJob is a job that has run on two providers, with the names of all its blobs.
type finishedJob struct {
	ref   record.Ref
	terms record.Job
	blobs []record.Ref
}

func runToEnd(t *testing.T, c *client.Client, noRetention bool) finishedJob {
	t.Helper()
	r := inputJob(2, 1, randomInput(100_000))
	r.NoRetention, r.Retention, r.Expires, r.Limits.Wall = noRetention, time.Minute, time.Minute, 60_000
	signed := orFatal(c.Prepare(t.Context(), r))(t)
	j := finishedJob{ref: orFatal(c.Send(t.Context(), signed))(t).Job, terms: signed.Job.Value}
	j.blobs = append(j.blobs, j.terms.Body)
	for _, b := range orFatal(c.Body(t.Context(), j.terms))(t).Blobs() {
		j.blobs = append(j.blobs, b.Ref)
	}
	for _, e := range until(t, c, j.ref, wire.Ended) {
		if e.Kind == wire.Settled {
			m := orFatal(c.Manifest(t.Context(), e.Receipt.Value))(t)
			j.blobs = append(j.blobs, e.Receipt.Value.Outputs, m.Stdout.Ref)
		}
	}
	time.Sleep(5 * time.Second) // The standby copies the outputs.
	return j
}

// copiesOn counts the job's blobs on a node's disk: large ones by their file, and small ones by a record with data.
func (j finishedJob) copiesOn(t *testing.T, n *meshtest.Node) (count int) {
	t.Helper()
	must(t, filepath.WalkDir(filepath.Join(n.Config.Dir, "blobs"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		for _, ref := range j.blobs {
			if d.Name() == ref.String() {
				count++
			}
			for _, rec := range bytes.Split(b, []byte("Brec"))[1:] {
				if len(rec) > 12 && bytes.HasPrefix(rec[12:], ref[:]) {
					count++
				}
			}
		}
		return err
	}))
	return count
}

// The first provider loses its connection after it has uploaded its output, so no receipt names that blob.
func TestEraseFindsUploadsOfLostAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, singleSlotSellers(2)...)
		c, r := m.FundedClient(), steps(2)
		r.NoRetention = true
		signed := orFatal(c.Prepare(t.Context(), r))(t)
		job := orFatal(c.Send(t.Context(), signed))(t).Job
		lost := m.Seller(first(until(t, c, job, wire.Leased), wire.Leased).Node).Addr().String()
		stored := func() int {
			b, _ := os.ReadFile(filepath.Join(m.Gate.Config.Dir, "blobs", "small", "00000001.seg"))
			return bytes.Count(b, []byte("Brec"))
		}
		inputs := stored()
		m.Filter(func(p meshtest.Packet) bool { return p.From.String() != lost || stored() == inputs })
		if e := first(until(t, c, job, wire.Ended), wire.Settled); e.Attempt != 2 || stored() != inputs+3 {
			t.Fatalf("attempt %d was settled, and the gateway has %d outputs and manifests", e.Attempt, stored()-inputs)
		}
		m.Filter(nil)
		time.Sleep(time.Minute)
		if e, err := c.Erase(t.Context(), job, signed.Job.Value); err != nil || len(e.Pending) > 0 || stored() > 0 {
			t.Errorf("Erase = %+v, %v, and left %d blobs", e, err, stored())
		}
	})
}

// Two jobs of one tenant share their module and input, as would a job that names another tenant's blobs.
func TestEraseSparesWhatAnotherJobRetains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, singleSlotSellers(2)...)
		c := m.FundedClient()
		first, second := runToEnd(t, c, false), runToEnd(t, c, false)
		before := second.copiesOn(t, m.Gate)
		if e, err := c.Erase(t.Context(), first.ref, first.terms); err != nil || e.Shared != 2 ||
			second.copiesOn(t, m.Gate) != before {
			t.Errorf("Erase = %+v, %v", e, err)
		}
		m.Gate.Stop()
		m.Gate.Start()
		if e, err := c.Erase(t.Context(), second.ref, second.terms); err != nil || e.Shared != 0 ||
			first.copiesOn(t, m.Gate)+second.copiesOn(t, m.Gate) > 0 {
			t.Errorf("Erase of the last job = %+v, %v", e, err)
		}
		running := orFatal(c.Prepare(t.Context(), steps(60)))(t)
		job := orFatal(c.Send(t.Context(), running))(t).Job
		if _, err := c.Erase(t.Context(), job, running.Job.Value); !wire.Is(err, wire.Invalid) {
			t.Errorf("Erase of an open job = %v", err)
		}
	})
}
