package gateway

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/wire"
)

func singleNode(c *Config) { c.SingleNode = true }

func TestSingleNodeWaitsForItsDeviceToCompile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t, singleNode)
		q := c.request(0)
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		asked := wire.JobQuery{Job: q.Job.Ref()}
		for r, err := range wire.Stream(t.Context(), dialer{c, c.tenant.ID()}, c.gateway.env.ID, wire.WhyWaiting, asked) {
			if err != nil || r.Why != whyStarting {
				t.Errorf("the job waits because %q, %v", r.Why, err)
			}
		}
		own := &fakeProvider{ask: 1000}
		own.open(c)
		if _, last := c.end(q); last.Err != nil || own.starts.Load() != 1 {
			t.Errorf("the job has ended with %v after %d starts", last.Err, own.starts.Load())
		}
	})
}
