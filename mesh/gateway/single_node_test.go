package gateway

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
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

func TestJobFailsAtOnceIfItsSingleNodeLacksOwnKernels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t, singleNode)
		own := &fakeProvider{ask: 1000}
		offer := func(seq uint64, features record.Features) error {
			_, err := wire.Call(t.Context(), dialer{c, own.key.ID()}, c.gateway.env.ID, wire.AdvertiseFeatures,
				wire.FeatureAdvert{Advert: own.advert(seq), Features: features, Supports: record.LatestLevel})
			return err
		}
		own.hook = func(rpc string, _ int64) error {
			if rpc != "start" {
				return nil
			}
			return errors.Join(wire.Refuse(wire.Internal, "it needs a linker"), offer(3, record.AllFeatures))
		}
		own.open(c)
		if err := offer(2, record.AllFeatures|record.FeatureOwnKernels|record.FeatureOpenKernels); err != nil {
			t.Fatal(err)
		}
		q := c.request(3)
		terms := q.Job.Value
		terms.Needs.Features = record.FeatureOwnKernels
		q.Job = sign(t, c.tenant, terms)
		began := time.Now()
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}
		_, last := c.end(q)
		if last.Err == nil || !strings.Contains(last.Err.Text, "it needs a linker") ||
			!strings.Contains(last.Err.Next, "--device cpu") || time.Since(began) > 5*time.Second {
			t.Errorf("the job has ended after %v with %+v", time.Since(began), last.Err)
		}
	})
}
