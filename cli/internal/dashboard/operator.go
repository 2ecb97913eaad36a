package dashboard

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/meshhealth"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func health(r *http.Request, cl *client.Client) (any, error) {
	return meshhealth.Check(r.Context(), cl), nil
}

// maxNodes is the number of providers displayed, nearest first. The totals count all of them.
const maxNodes = 300

type nodesView struct {
	Mesh        string
	Nodes       []nodeView
	Count       int
	Busy, Slots uint32
	Rings       map[record.Millis]int
	Names       directory
}

type nodeView struct {
	wire.NodeInfo
	X, Y  int
	State string
}

// radius maps a round-trip time to a distance on the latency map, whose rings are a factor of ten apart.
func radius(rtt record.Millis) float64 { return 50 + 40*math.Log10(float64(min(max(rtt, 1), 1000))) }

func nodes(r *http.Request, cl *client.Client) (any, error) {
	list, err := collect(cl.Nodes(r.Context()), math.MaxInt)
	slices.SortFunc(list, func(a, b wire.NodeInfo) int {
		// An unknown round-trip time is negative, so converting to uint64 sorts it last.
		return cmp.Or(cmp.Compare(uint64(a.RTT), uint64(b.RTT)), bytes.Compare(a.ID[:], b.ID[:]))
	})
	v := nodesView{Mesh: cl.Mesh().Value.Name, Count: len(list), Rings: map[record.Millis]int{}}
	for rtt := record.Millis(1); rtt <= 1000; rtt *= 10 {
		v.Rings[rtt] = int(math.Round(radius(rtt)))
	}
	reserve := localnode.ReservePrice(r.Context(), cl)
	for i, n := range list {
		for _, d := range n.PerDevice() {
			v.Busy, v.Slots = v.Busy+d.Offer.Leases, v.Slots+d.Offer.Slots
		}
		if i < maxNodes {
			// Rotate each node by the golden angle, so that consecutive nodes do not overlap on the map.
			y, x := math.Sincos(float64(i) * 2 * math.Pi / math.Phi)
			v.Nodes = append(v.Nodes, nodeView{n, int(x * radius(n.RTT)), int(y * radius(n.RTT)),
				term.OfferState(n.Offer, reserve)})
		}
	}
	v.Names = lookUp(r.Context(), cl, v.Nodes, func(n nodeView) record.NodeID { return n.ID })
	return v, err
}

type gatewayView struct {
	record.Member
	Status wire.StatusReply
	Err    error
}

func gateways(r *http.Request, cl *client.Client) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), tick)
	defer cancel()
	_ = cl.RefreshMembers(ctx) // If the keepers are down, the page lists the known gateways.
	members := cl.Mesh().Value.Gateways
	list := make([]gatewayView, len(members))
	var wg sync.WaitGroup
	for i, g := range members {
		wg.Go(func() {
			s, err := status(r.Context(), cl, g.Key.ID(), tick)
			list[i] = gatewayView{g, s, err}
		})
	}
	wg.Wait()
	return list, nil
}

type keeperView struct {
	wire.KeeperInfo
	Lag uint64 // entries behind the most advanced keeper
}

func keepers(r *http.Request, cl *client.Client) (any, error) {
	if all := cl.Mesh().Value.Keepers; len(all) == 1 { // A single keeper runs no Raft group to report on.
		head, err := cl.Head(r.Context())
		return []keeperView{
			{ID: all[0].Key.ID(), Up: err == nil, Leads: true, Size: head.Size},
		}, nil
	}
	list, err := collect(cl.Keepers(r.Context()), math.MaxUint8)
	var longest uint64
	for _, k := range list {
		longest = max(longest, k.Size)
	}
	var views []keeperView
	for _, k := range list {
		views = append(views, keeperView{k, longest - k.Size})
	}
	return views, err
}

// Refusals records the peers whose requests a node has most recently rejected. The zero value is ready to use, and
// safe for concurrent use.
type Refusals struct {
	mu   sync.Mutex
	list []refusal // newest first
}

type refusal struct {
	Peer  record.NodeID
	Why   string
	At    record.Millis
	Times int
}

// Add records a rejected request.
func (r *Refusals) Add(peer record.NodeID, why error) {
	next := refusal{peer, fmt.Sprintf("%.200s", why), record.At(time.Now()), 1}
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.IndexFunc(r.list, func(x refusal) bool { return x.Peer == peer }); i >= 0 {
		next.Times += r.list[i].Times
		r.list = slices.Delete(r.list, i, i+1)
	}
	r.list = slices.Insert(r.list[:min(len(r.list), pageRows-1)], 0, next)
}

func (d *Dashboard) refused(*http.Request) (any, error) {
	r := d.cfg.Refused
	if r == nil {
		return nil, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return struct{ Peers []refusal }{slices.Clone(r.list)}, nil
}
