package node_test

import (
	"fmt"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/node"
)

// BenchmarkQueue lists the queue of a team with 100 members over QUIC on loopback, while the gateway keeps scheduling.
// The team has no provider, so every task waits. A gateway lets about a thousand jobs wait, whatever their tasks.
func BenchmarkQueue(b *testing.B) {
	const members = 100
	for _, size := range []struct{ jobs, shards int }{{100, 10}, {100, 100}, {1000, 10}, {1000, 100}} {
		b.Run(fmt.Sprintf("tasks=%d/jobs=%d", size.jobs*size.shards, size.jobs), func(b *testing.B) {
			s := newSolo(b)
			m := s.mesh.Value
			m.Params = record.TeamParams()
			var err error
			if s.mesh, err = record.Sign(s.key, m); err != nil {
				b.Fatal(err)
			}
			addrs := s.startRoles(b, node.Config{Gateway: true, Keeper: true, Patience: time.Hour})
			defer s.stop()
			for range members {
				s.submitAsNewMember(b, addrs, size.jobs/members, size.shards)
			}
			for b.Loop() {
				q, err := s.Queue(b.Context())
				if err != nil || len(q.Jobs) != size.jobs || q.Jobs[0].Waiting != uint32(size.shards) {
					b.Fatalf("the queue has %d jobs: %v", len(q.Jobs), err)
				}
			}
		})
	}
}

func (s *solo) submitAsNewMember(b *testing.B, addrs map[record.NodeID]string, jobs, shards int) {
	check := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	member, err := client.Dial(b.Context(), newKey(b), s.mesh, client.Config{Addrs: addrs})
	check(err)
	defer member.Close()
	invite := client.NewInvite(s.mesh.Ref(), nil)
	terms := record.Invitation{Uses: 1, Expires: record.At(time.Now().Add(time.Hour))}
	check(client.Retry(b.Context(), func() error { return s.Invite(b.Context(), invite, terms) }))
	check(member.Redeem(b.Context(), invite))
	for range jobs {
		_, err := member.Submit(b.Context(), client.Request{Module: noop, Shards: uint32(shards)})
		check(err)
	}
}
