//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Slow: it simulates a whole mesh.
func TestOutputsAndPublicBlobsNeedNoUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, singleSlotSellers(1)...)
		c, in := m.FundedClient(), randomInput(1000)
		in.Public = true
		signed := orFatal(c.Prepare(t.Context(), inputJob(1, 1, in)))(t)
		job, terms := orFatal(c.Send(t.Context(), signed))(t).Job, signed.Job.Value
		receipt := first(until(t, c, job, wire.Ended), wire.Settled).Receipt.Value
		output, public := orFatal(c.Manifest(t.Context(), receipt))(t).Stdout,
			orFatal(c.Body(t.Context(), terms))(t).Inputs[0].Blob
		time.Sleep(5 * time.Second) // The standby copies the outputs.
		other := newRawTenant(t, m, c, terms)
		owner := other
		owner.key, owner.open = m.Tenant, m.Endpoint(m.Tenant)
		for _, g := range []*meshtest.Node{m.Gate, m.Keepers[0]} {
			g.Stop()
			g.Start()
			time.Sleep(5 * time.Second)
			if err := other.send(g, other.request(output)); !wire.IsNotUploaded(err) {
				t.Errorf("submit with another tenant's output = %v", err)
			}
			must(t, other.send(g, other.request(public)))
			must(t, owner.send(g, owner.request(output)))
		}
	})
}
