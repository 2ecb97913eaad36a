package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func TestDownloadOutlastsAnOutageOfAllGateways(t *testing.T) {
	for gateways := 1; gateways <= 2; gateways++ {
		synctest.Test(t, func(t *testing.T) {
			m := meshtest.NewGateways(t, gateways)
			c := m.FundedClient()
			cut := func(isCut bool) {
				for _, n := range m.Members() {
					n.Cut(isCut)
				}
			}
			cut(true)
			defer time.AfterFunc(150*time.Second, func() { cut(false) }).Stop()
			start := time.Now()
			err := c.Fetch(t.Context(), record.Blob{Ref: record.Ref{1}, Size: 1}, nil)
			// The blob does not exist, so a refusal shows that a gateway has answered.
			if !wire.Is(err, wire.NotFound) && !wire.Is(err, wire.Denied) {
				t.Errorf("with %d gateways, got after %v: %v", gateways, time.Since(start), err)
			}
		})
	}
}
