package rtt

import (
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/wire"
)

func TestRTTOutlivesTheConnection(t *testing.T) {
	other, provider := record.NodeID{2}, record.NodeID{3}
	connected := latency.Samples{}
	self := record.NodeID{1}
	s := New(&env.Env{ID: self,
		RTT: func(id record.NodeID) (time.Duration, bool) { return connected[id], connected[id] > 0 }}, nil)
	greet := func(id record.NodeID, rtt time.Duration) {
		connected[id] = rtt
		s.Greeted(wire.Caller{ID: id})
		delete(connected, id)
	}
	expect := func(when string, low, high record.Millis) {
		t.Helper()
		if got := s.To(provider); got < low || got > high {
			t.Errorf("%s: the round trip is %d ms, want %d to %d", when, got, low, high)
		}
	}
	expect("at first", -1, -1)
	s.coordinates.Store(new(latency.Map).Update(map[record.NodeID]latency.Samples{
		self: {other: 80 * time.Millisecond}, other: {provider: 2 * time.Millisecond},
	}))
	expect("with another gateway's sample", 75, 85)
	greet(provider, 60*time.Millisecond)
	expect("after a greeting", 60, 60)
	greet(provider, 50*time.Millisecond)
	expect("after another greeting", 50, 50)
	connected[provider] = 40 * time.Millisecond
	expect("while connected", 40, 40)
	delete(connected, provider)
	for i := range 2 * maxGreeted {
		greet(record.NodeID{9, byte(i), byte(i >> 8)}, time.Millisecond)
	}
	expect("after many strangers' greetings", 40, 40)
	if n := s.greeted.Len(); n != maxGreeted {
		t.Errorf("%d greetings are remembered, want %d", n, maxGreeted)
	}
}
