package rendezvous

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

// holdings returns the providers other than the caller that hold a lease on a job's large blobs. A lease of another
// tenant counts only for the blobs that both tenants have made public.
func (r *Service) holdings(caller record.NodeID, of Running) map[record.NodeID]holding {
	wanted, anyPublic := map[record.Ref]record.Blob{}, false
	for _, b := range of.Blobs {
		if b.Size >= wire.MinSharedSize && len(wanted) < wire.MaxSharedBlobs {
			wanted[b.Ref], anyPublic = b, anyPublic || b.Public()
		}
	}
	found := map[record.NodeID]holding{}
	for _, j := range r.jobs.AllRunning(func(tenant record.NodeID) bool { return tenant == of.Tenant || anyPublic }) {
		var common []record.Ref
		for _, b := range j.Blobs {
			w, ok := wanted[b.Ref]
			if ok && (j.Tenant == of.Tenant || w.Public() && b.Public()) && len(common) < wire.MaxSharedBlobs {
				common = append(common, b.Ref)
			}
		}
		for _, l := range j.Leases {
			if len(common) > len(found[l.Node].blobs) {
				found[l.Node] = holding{l.Lease, common}
			}
		}
	}
	maps.DeleteFunc(found, func(id record.NodeID, _ holding) bool {
		return id == caller || id == r.env.ID || r.providers.Features(id)&record.FeatureSharing == 0
	})
	return found
}

// holders acts as a BitTorrent tracker. It returns a random sample, which keeps a large swarm connected.
func (r *Service) holders(_ context.Context, c wire.Caller, q wire.HoldersRequest) (wire.HoldersReply, error) {
	j, err := r.admitDownloader(c.ID, q.Job, q.Lease)
	if err != nil {
		return wire.HoldersReply{}, err
	}
	ids := slices.Collect(maps.Keys(r.holdings(c.ID, j)))
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return wire.HoldersReply{Nodes: ids[:min(len(ids), wire.MaxHolders)]}, nil
}

// admitDownloader returns a job that this gateway supervises, if the caller runs the given lease of it.
func (r *Service) admitDownloader(caller record.NodeID, job, lease record.Ref) (Running, error) {
	j := r.jobs.Running(job)
	if !slices.Contains(j.Leases, wire.Route{Lease: lease, Node: caller}) {
		return j, wire.Refuse(wire.Denied, "the caller has no such running lease on this gateway")
	}
	_, err := r.admitPath(caller)
	return j, err
}

// introduceHolder exchanges the candidate addresses of two providers, and tells the holder what the caller may read.
func (r *Service) introduceHolder(
	ctx context.Context, c wire.Caller, q wire.IntroduceHolderRequest,
) (wire.Candidates, error) {
	j, err := r.admitDownloader(c.ID, q.Caller.Job, q.Caller.Lease)
	if err != nil {
		return wire.Candidates{}, err
	}
	h, ok := r.holdings(c.ID, j)[q.Holder]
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
		claims, err := wire.Call(ctx, r.env.Open, q.Holder, wire.Share, share)
		if !wire.Is(err, wire.NotFound) || !delay.Sleep(ctx, startPoll) {
			return wire.Candidates{Addrs: append(holder.Observed(caller), holder.Claimed(claims.Addrs, caller)...)}, err
		}
	}
}
