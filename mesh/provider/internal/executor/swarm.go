package executor

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

const (
	// holdersTimeout limits one round of asking the gateway for holders and dialling them.
	holdersTimeout = 5 * time.Second
	holdersPause   = 250 * time.Millisecond // minimum time between two rounds
	maxDialled     = 4 * wire.MaxHolders    // holders that one lease tries to reach
)

// A peerSet holds the links from one lease to the other providers that hold a lease on its inputs.
type peerSet struct {
	env       *env.Env
	l         *lease.Lease
	connected chan struct{} // closed when the first link is up
	searched  chan struct{} // closed when the first round has ended

	mu    sync.Mutex
	links []*transport.Link
	peers []blob.Peer
}

// fetchInputs downloads a job's module and inputs. Large ones come from other providers where possible.
func (r *run) fetchInputs(blobs []record.Blob) error {
	if err := r.ex.erasures.AddDownloads(r.l.Job, blobs); err != nil {
		return err
	}
	r.l.SetInputs(blobs)
	large := slices.DeleteFunc(slices.Clone(blobs), func(b record.Blob) bool {
		return lease.IsSmall(b) || r.ex.env.Blobs.Has(b.Ref)
	})
	if len(large) > 0 && r.ex.env.Endpoint != nil {
		if err := r.fetchShared(large); err != nil {
			return err
		}
	}
	return r.fetch(blobs...)
}

func (r *run) fetchShared(blobs []record.Blob) error {
	s := &peerSet{env: r.ex.env, l: r.l, connected: make(chan struct{}), searched: make(chan struct{})}
	ctx, cancel := context.WithCancel(r.ctx)
	defer s.close()
	var search sync.WaitGroup
	defer search.Wait()
	defer cancel()
	search.Go(func() { s.search(ctx) })
	select {
	case <-s.connected:
	case <-s.searched:
	}
	return r.l.WithGateway(ctx, func(ctx context.Context, gateway record.NodeID) error {
		return s.fetch(ctx, blobs, gateway)
	})
}

// fetch downloads blobs. Until a peer is connected, it uses a single transfer from the gateway, which needs no round
// trip per chunk.
func (s *peerSet) fetch(ctx context.Context, blobs []record.Blob, gateway record.NodeID) error {
	store := s.env.Blobs
	if len(s.list()) == 0 {
		alone, cancel := context.WithCancel(ctx)
		var watch sync.WaitGroup
		watch.Go(func() {
			select {
			case <-s.connected:
				cancel()
			case <-alone.Done():
			}
		})
		err := store.FetchAll(alone, blobs, nil, gateway)
		cancel()
		watch.Wait()
		if err == nil || len(s.list()) == 0 {
			return err
		}
	}
	for _, b := range blobs {
		if err := store.FetchShared(ctx, b.Ref, int64(b.Size), gateway, s.list); err != nil {
			return err
		}
	}
	return nil
}

// search dials the holders that the gateway names, and asks again whenever a new peer is introduced to this lease.
func (s *peerSet) search(ctx context.Context) {
	dialled := map[record.NodeID]bool{}
	s.dialHolders(ctx, dialled)
	close(s.searched)
	for delay.Sleep(ctx, holdersPause) && len(s.list()) < wire.MaxHolders && len(dialled) < maxDialled {
		select {
		case <-s.l.NewPeers():
			s.dialHolders(ctx, dialled)
		case <-ctx.Done():
		}
	}
}

// dialHolders runs one round. It ignores errors, because the gateway can supply every blob.
func (s *peerSet) dialHolders(ctx context.Context, dialled map[record.NodeID]bool) {
	ctx, cancel := context.WithTimeout(ctx, holdersTimeout)
	defer cancel()
	gateway := s.l.Supervisor().ID
	rep, _ := wire.Call(ctx, s.env.Open, gateway, wire.Holders,
		wire.HoldersRequest{Job: s.l.Job.Ref(), Lease: s.l.Signed.Ref()})
	var dials sync.WaitGroup
	defer dials.Wait()
	free := wire.MaxHolders - len(s.list())
	for _, id := range rep.Nodes {
		if !dialled[id] && free > 0 {
			dialled[id], free = true, free-1
			dials.Go(func() { s.dial(ctx, gateway, id) })
		}
	}
}

func (s *peerSet) dial(ctx context.Context, gateway, holder record.NodeID) {
	link, err := s.env.Endpoint.DialDirect(ctx, holder,
		func(ctx context.Context, token transport.PunchToken, own []string) ([]string, error) {
			rep, err := wire.Call(ctx, s.env.Open, gateway, wire.IntroduceHolder, wire.IntroduceHolderRequest{
				Holder: holder,
				Caller: wire.IntroduceRequest{Job: s.l.Job.Ref(), Lease: s.l.Signed.Ref(), Token: token, Addrs: own},
			})
			return rep.Addrs, err
		})
	if err != nil {
		s.env.Log.Debug("cannot download inputs from a peer", "node", holder.Short(), "err", err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.links = append(s.links, link)
	s.peers = append(s.peers, func(ctx context.Context, ref record.Ref) (io.ReadWriteCloser, error) {
		_, stream, err := wire.Upgrade(ctx, link, holder, wire.Chunks, wire.ChunksRequest{Blob: ref})
		return stream, err
	})
	if len(s.peers) == 1 {
		close(s.connected)
	}
}

func (s *peerSet) list() []blob.Peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.peers
}

// close ends the links. No dial may be in progress.
func (s *peerSet) close() {
	for _, link := range s.links {
		link.Close()
	}
}
