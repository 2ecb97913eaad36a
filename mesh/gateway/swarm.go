package gateway

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/wire"
)

// A holding is a running lease whose provider has, or is downloading, some of the blobs that another lease needs.
type holding struct {
	lease record.Ref
	blobs []record.Ref
}

// callersAttempt returns the attempt of a lease that this gateway supervises, if the caller is its provider.
func (g *Gateway) callersAttempt(caller record.NodeID, job, lease record.Ref) (*attempt, error) {
	if j := g.jobs.get(job); j != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		for _, a := range j.attempts {
			if a.provider() == caller && a.lease.Ref() == lease {
				return a, nil
			}
		}
	}
	return nil, wire.Refuse(wire.Denied, "the caller has no such running lease on this gateway")
}

// holdings returns the other providers that hold a lease on an attempt's large blobs. A lease of another tenant counts
// only for the blobs that both tenants have made public.
func (g *Gateway) holdings(of *attempt) map[record.NodeID]holding {
	wanted, anyPublic := map[record.Ref]record.Blob{}, false
	for _, b := range of.body.Blobs() {
		if b.Size >= wire.MinSharedSize && len(wanted) < wire.MaxSharedBlobs {
			wanted[b.Ref], anyPublic = b, anyPublic || b.Public()
		}
	}
	found := map[record.NodeID]holding{}
	for _, j := range g.jobs.withRole(supervising) {
		sameTenant := j.signed.By() == of.job.signed.By()
		if !sameTenant && !anyPublic {
			continue
		}
		j.mu.Lock()
		body, attempts := j.body, slices.Collect(maps.Values(j.attempts))
		j.mu.Unlock()
		var common []record.Ref
		for _, b := range body.Blobs() {
			w, ok := wanted[b.Ref]
			if ok && (sameTenant || w.Public() && b.Public()) && len(common) < wire.MaxSharedBlobs {
				common = append(common, b.Ref)
			}
		}
		for _, a := range attempts {
			if len(common) > len(found[a.provider()].blobs) {
				found[a.provider()] = holding{a.lease.Ref(), common}
			}
		}
	}
	maps.DeleteFunc(found, func(id record.NodeID, _ holding) bool {
		return id == of.provider() || id == g.log.self || g.market.featuresOf(id)&record.FeatureSharing == 0
	})
	return found
}

// holders acts as a BitTorrent tracker. It returns a random sample, which keeps a large swarm connected.
func (r *rendezvous) holders(_ context.Context, c wire.Caller, q wire.HoldersRequest) (wire.HoldersReply, error) {
	a, err := r.admitDownloader(c.ID, q.Job, q.Lease)
	if err != nil {
		return wire.HoldersReply{}, err
	}
	ids := slices.Collect(maps.Keys(r.g.holdings(a)))
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return wire.HoldersReply{Nodes: ids[:min(len(ids), wire.MaxHolders)]}, nil
}

func (r *rendezvous) admitDownloader(caller record.NodeID, job, lease record.Ref) (*attempt, error) {
	a, err := r.g.callersAttempt(caller, job, lease)
	if err == nil && !r.usageOf(caller).introductions.Allow() {
		err = &wire.Error{Code: wire.Unavailable, Text: "too many new paths", Next: "try again"}
	}
	return a, err
}

// introduceHolder exchanges the candidate addresses of two providers, and tells the holder what the caller may read.
func (r *rendezvous) introduceHolder(
	ctx context.Context, c wire.Caller, q wire.IntroduceHolderRequest,
) (wire.Candidates, error) {
	a, err := r.admitDownloader(c.ID, q.Caller.Job, q.Caller.Lease)
	if err != nil {
		return wire.Candidates{}, err
	}
	h, ok := r.g.holdings(a)[q.Holder]
	if !ok {
		return wire.Candidates{}, wire.Refuse(wire.Denied, "that node holds no lease on the caller's inputs")
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	caller, holder := candidate.PeerAt(c.Addr), candidate.PeerAt(r.endpoint.RemoteAddr(q.Holder))
	share := wire.ShareRequest{Peer: c.ID, Blobs: h.blobs, Punch: wire.PunchRequest{
		Lease: h.lease, Token: q.Caller.Token,
		Observed: caller.Observed(holder), Claimed: caller.Claimed(q.Caller.Addrs, holder),
	}}
	for {
		claims, err := wire.Call(ctx, r.g.cfg.Open, q.Holder, wire.Share, share)
		if !wire.Is(err, wire.NotFound) || !delay.Sleep(ctx, startPoll) {
			return wire.Candidates{Addrs: append(holder.Observed(caller), holder.Claimed(claims.Addrs, caller)...)}, err
		}
	}
}
