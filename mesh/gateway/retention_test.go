package gateway

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
)

// One task ends at once, and the job's other task finds no provider for longer than the retention.
func TestRetentionCountsFromTheEndOfTheJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(45 * time.Minute) // Retention ends on a whole hour, and virtual time starts on one.
		c := newTestMesh(t)
		stdout, err := c.blobs.PutBytes([]byte("paid"))
		if err != nil {
			t.Fatal(err)
		}
		v := &fakeProvider{ask: 1000, stdout: record.Blob{Ref: stdout, Size: 4, Key: make([]byte, 32)}}
		v.hook = func(rpc string, n int64) error {
			if rpc == "bid" && n > 1 {
				return errors.New("busy")
			}
			return nil
		}
		v.open(c)
		q := c.request(0)
		terms := q.Job.Value
		terms.Shards = 2
		terms.Retention = record.Span(15*time.Minute - 30*time.Second)
		terms.Expires += record.Span(24 * time.Hour)
		q.Job = sign(t, c.tenant, terms)
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}
		expect := func(when string, want bool) {
			t.Helper()
			if err := c.blobs.Sweep(c.gateway.env.Now()); err != nil {
				t.Fatal(err)
			}
			if c.blobs.Has(stdout) != want || c.gateway.MayRead(c.tenant.ID(), stdout) != want {
				t.Fatalf("%s: stored and readable are not both %v", when, want)
			}
			restarted, _, _ := c.startedFrom(nil)
			restarted.retainer.renewAll(t.Context())
			restarted.env.SetReady()
			if got := restarted.MayRead(c.tenant.ID(), stdout); got != want {
				t.Fatalf("%s: readable after a restart = %v, want %v", when, got, want)
			}
		}
		time.Sleep(10 * time.Second)
		expect("after the task", true)
		time.Sleep(time.Hour + 30*time.Second)
		if !(jobView{c.gateway}).IsOpen(q.Job.Ref()) {
			t.Fatal("the job has ended by itself")
		}
		expect("while the job is open", true)
		// It is 1:45:40, so the retention now ends an hour later than at the last periodic renewal.
		if err := c.cancel(q); err != nil {
			t.Fatal(err)
		}
		c.end(q)
		time.Sleep(terms.Retention.Duration() - time.Second)
		expect("at the end of the retention", true)
		time.Sleep(time.Hour)
		expect("an hour later", false)
	})
}
