package node_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A runningPool runs AllReduces on every provider of its mesh, and counts the bytes on the network.
type runningPool struct {
	t            *testing.T
	m            *meshtest.Mesh
	c            *client.Client
	job          record.Ref
	all, gateway atomic.Int64
	partitioned  atomic.Bool // Only packets from and to the gateway pass.
}

// newPool starts a mesh whose gateway is 50 ms away, with providers that are the given time away.
func newPool(t *testing.T, ranks int, delay time.Duration) *runningPool {
	var sellers []*meshtest.Node
	for range ranks {
		sellers = append(sellers, seller(10, delay))
	}
	p := &runningPool{t: t, m: meshtest.New(t, sellers...)}
	p.m.Gate.Stop()
	p.m.Gate.Delay = 50 * time.Millisecond
	p.m.Gate.Start()
	time.Sleep(time.Minute)
	p.c = p.m.FundedClient()
	p.m.Filter(func(packet meshtest.Packet) bool {
		viaGateway := touches(packet, p.m.Gate)
		p.all.Add(int64(len(packet.Data)))
		if viaGateway {
			p.gateway.Add(int64(len(packet.Data)))
		}
		return viaGateway || !p.partitioned.Load()
	})
	return p
}

func (p *runningPool) submit(rounds int) {
	ranks := len(p.m.Sellers)
	p.job = submit(p.t, p.c, client.Request{
		Module: meshtest.AllReduces(ranks, rounds, 100*time.Millisecond), MaxPrice: meshtest.Price,
		MaxTotal: meshtest.Price, Pool: true, Shards: uint32(ranks),
		Audit: record.AuditNone, // A check would send the gateway all that the ranks have received.
	})
}

func TestOnlyTheHubReachesTheRanks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, ctx := newPool(t, 3, 0), t.Context()
		p.submit(100)
		time.Sleep(3 * time.Second)
		var ranks []wire.Route
		for task, err := range p.c.Tasks(ctx, p.job) {
			must(t, err)
			ranks = append(ranks, wire.Route{Lease: task.Lease, Node: task.Node})
		}
		call := wire.InvokeRequest{Job: p.job, Lease: ranks[1].Lease, Seq: 1}
		// The provider of rank 2 is a member of the pool, but does not run its hub.
		e, gate := p.m.Endpoint(p.m.Seller(ranks[2].Node).Key), p.m.Gate.Key.ID()
		denied(t, "invokes", callError(ctx, e, ranks[1].Node, wire.Invoke, call))
		denied(t, "forwards", callError(ctx, e, gate, wire.ForwardToRank, call))
		denied(t, "is introduced",
			callError(ctx, e, gate, wire.IntroduceRank, wire.IntroduceRequest{Job: p.job, Lease: ranks[1].Lease}))
		denied(t, "offers a hub",
			upgradeError(ctx, e, ranks[0].Node, wire.HostPool, wire.HostPoolRequest{Job: p.job, Ranks: ranks}))
	})
}
