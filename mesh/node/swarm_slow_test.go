//go:build slow

package node_test

import (
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
)

// countSent counts the bytes that the first gateway sends, including packet overhead.
func countSent(m *meshtest.Mesh, pass func(meshtest.Packet) bool) *atomic.Int64 {
	var sent atomic.Int64
	from := m.Gate.Addr().String()
	m.Filter(func(p meshtest.Packet) bool {
		if p.From.String() == from {
			sent.Add(int64(len(p.Data)))
		}
		return pass == nil || pass(p)
	})
	return &sent
}

// IDLEMESH_INPUT_MB sets the size of the input; `just swarm` uses 200.
//
// Slow: It sends 12 MB to each of eight providers as simulated QUIC packets.
func TestGatewaySendsAnInputOnce(t *testing.T) {
	size := 12_000_000
	if mb, err := strconv.Atoi(os.Getenv("IDLEMESH_INPUT_MB")); err == nil {
		size = mb * 1_000_000
	}
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, singleSlotSellers(8)...)
		c, sent := m.FundedClient(), countSent(m, nil)
		succeed(t, c, submit(t, c, inputJob(8, 1, randomInput(size))), 8)
		copies := float64(sent.Load()) / float64(size)
		t.Logf("the gateway sent %.2f copies of %d bytes to 8 providers", copies, size)
		if copies > 1.5 {
			t.Error("want at most 1.5 copies")
		}
	})
}

// Slow: It sends a large input to three providers as simulated QUIC packets.
func TestSharedDownloadSurvivesItsGateway(t *testing.T) {
	const size = 12 << 20
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, singleSlotSellers(3)...)
		m.FundedClient()
		c := m.ClientOf(m.Gate)
		// The gateway's link to the providers carries a third of the input, and then only small packets.
		var toSellers atomic.Int64
		countSent(m, func(p meshtest.Packet) bool {
			for _, s := range m.Sellers {
				if touches(p, s) && touches(p, m.Gate) {
					return toSellers.Add(int64(len(p.Data))) < size/3 || len(p.Data) < 1000
				}
			}
			return true
		})
		job := submit(t, c, inputJob(3, 1, randomInput(size)))
		time.Sleep(2 * time.Second)
		m.Gate.Crash()
		succeed(t, m.ClientOf(m.Keepers[0]), job, 3)
	})
}
