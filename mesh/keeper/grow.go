package keeper

import (
	"context"
	"sync"
	"sync/atomic"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A replaceableQuorum lets a mesh's only keeper start to replicate while it serves.
type replaceableQuorum struct {
	ordering sync.RWMutex // held for reading while a batch is ordered
	current  atomic.Pointer[Quorum]
}

func (r *replaceableQuorum) get() Quorum { return *r.current.Load() }

func (r *replaceableQuorum) Order(ctx context.Context, batch []record.Raw) ([]ledger.Outcome, error) {
	r.ordering.RLock()
	defer r.ordering.RUnlock()
	return r.get().Order(ctx, batch)
}

func (r *replaceableQuorum) Leader() (record.NodeID, bool)      { return r.get().Leader() }
func (r *replaceableQuorum) Fresh(ctx context.Context) error    { return r.get().Fresh(ctx) }
func (r *replaceableQuorum) Head(ctx context.Context) tree.Head { return r.get().Head(ctx) }

func (r *replaceableQuorum) HeadAt(ctx context.Context, size uint64) (tree.Head, error) {
	return r.get().HeadAt(ctx, size)
}

func (r *replaceableQuorum) Prove(ctx context.Context, index uint64) (tree.Proof, error) {
	return r.get().Prove(ctx, index)
}

// Replicate makes a keeper that was created without a Quorum use the one that open returns. Nothing is appended while
// open runs, and every later batch goes through the new Quorum.
func (k *Keeper) Replicate(open func() (Quorum, error)) error {
	k.quorum.ordering.Lock()
	defer k.quorum.ordering.Unlock()
	q, err := open()
	if err == nil {
		k.quorum.current.Store(&q)
	}
	return err
}
