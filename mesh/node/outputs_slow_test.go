//go:build slow

package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Outputs are kept for the requested retention period, including across restarts, and are deleted afterwards.
//
// Slow: It simulates more than three hours of heartbeats.
func TestRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		says := strings.Repeat("a line of a file of its own\n", 2000)
		r := client.Request{
			Module: meshtest.Guest{Says: says}.Wasm(), MaxPrice: meshtest.Price, Retention: 90 * time.Minute,
		}
		settled := first(until(t, c, submit(t, c, r), wire.Ended), wire.Settled)
		receipt := settled.Receipt.Value
		manifest, err := c.Manifest(t.Context(), receipt)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(45 * time.Minute)
		m.Gate.Stop()
		m.Gate.Start()
		time.Sleep(44 * time.Minute)
		if out, err := stdout(t, m.Client(m.Tenant), receipt); out != says || err != nil {
			t.Errorf("a minute before the end: %d bytes, %v", len(out), err)
		}
		// Wait past the job's latest possible end time, because its data is kept at least that long.
		time.Sleep(2 * time.Hour)
		if out, err := stdout(t, m.Client(m.Tenant), receipt); err == nil {
			t.Errorf("hours after the end: %d bytes", len(out))
		}
		for _, n := range []*meshtest.Node{m.Gate, m.Sellers[0]} {
			n.Stop()
			if hasBlobs(t, n, manifest.Stdout.Ref) {
				t.Error("the outputs were not deleted")
			}
		}
	})
}
