//go:build slow

package gateway

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// When the mesh's price ceiling is lowered, the gateway must apply the new ceiling from its effective date. The
// ledger would reject any lease with a higher price.
//
// Slow: It simulates a day of the gateway's timers.
func TestLoweredCeilingTakesEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t)
		p := c.mesh.Params
		p.Reserve = record.Credit / 10
		e := record.Entry{V: 1, Kind: record.TypeParams, Idem: record.Ref{2},
			Change: &record.Change{N: 1, Params: p, From: record.At(time.Now().Add(25 * time.Hour))}}
		matter, err := record.Matter(c.mesh, e)
		if err != nil {
			t.Fatal(err)
		}
		e.Approvals = append(e.Approvals, sign(t, c.gateway.env.Key, record.Approval{Matter: matter}))
		c.append(e)
		ceiling := func() record.Amount {
			rep, err := wire.Call(t.Context(), c.serve(c.gateway), c.gateway.env.ID, wire.Nearest,
				wire.NearestRequest{Terms: record.Job{Shards: 1, MaxPrice: record.Credit, MaxTotal: record.Credit}})
			if err != nil {
				t.Fatal(err)
			}
			return rep.Ceiling
		}
		time.Sleep(24 * time.Hour)
		if got := ceiling(); got != record.Credit/2 {
			t.Errorf("ceiling before the effective date is %v", got)
		}
		time.Sleep(time.Hour + 2*time.Minute)
		if got := ceiling(); got != record.Credit/10 {
			t.Errorf("ceiling after the effective date is %v", got)
		}
	})
}
