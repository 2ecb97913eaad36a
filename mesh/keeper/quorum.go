package keeper

import (
	"context"
	"errors"
	"fmt"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// A Quorum orders and signs the log that several keepers replicate. *quorum.Member implements it.
type Quorum interface {
	ledger.Orderer
	// Leader returns the current leader, if there is one.
	Leader() (record.NodeID, bool)
	// Fresh is a ReadIndex barrier: it returns once the local ledger has every entry acknowledged so far.
	Fresh(context.Context) error
	// Head returns the latest tree head that a quorum has signed.
	Head(context.Context) tree.Head
	// HeadAt returns the quorum-signed tree head at an earlier size.
	HeadAt(context.Context, uint64) (tree.Head, error)
	// Prove returns an inclusion proof under a quorum-signed tree head.
	Prove(context.Context, uint64) (tree.Proof, error)
}

// soloQuorum is the Quorum of a mesh with a single keeper. It uses the local ledger directly.
type soloQuorum struct {
	*ledger.Ledger
	id record.NodeID
}

func (a soloQuorum) Leader() (record.NodeID, bool)  { return a.id, true }
func (a soloQuorum) Fresh(context.Context) error    { return nil }
func (a soloQuorum) Head(context.Context) tree.Head { return a.Ledger.Head() }
func (a soloQuorum) HeadAt(_ context.Context, size uint64) (tree.Head, error) {
	return a.Ledger.HeadAt(size)
}
func (a soloQuorum) Prove(_ context.Context, i uint64) (tree.Proof, error) {
	return a.Ledger.Prove(i)
}

const (
	// leaderTimeout is how long an append waits for a leader to be elected. It is shorter than the callers' RPC
	// timeout, so that callers see this error instead of their own timeout.
	leaderTimeout = 4 * time.Second
	// catchUpTimeout is how long a read waits for this replica to catch up.
	catchUpTimeout = time.Second
	retryDelay     = 20 * time.Millisecond
)

// The order method appends entries through the leader, which may be this keeper. If the leader fails, the append is
// retried with the next leader. Idempotency keys keep the retries from creating duplicates.
func (k *Keeper) order(ctx context.Context, q wire.AppendRequest) (rep wire.Appended, err error) {
	timeout := time.NewTimer(leaderTimeout)
	defer timeout.Stop()
	for {
		leader, ok := k.cfg.Quorum.Leader()
		switch {
		case ok && leader == k.cfg.ID:
			rep, err = k.commitLocal(ctx, q)
		case ok && !q.Direct:
			rep, err = k.forward(ctx, leader, q)
		default:
			err = toWireError(fmt.Errorf("%w: the keepers have no leader", ledger.ErrUnordered), wire.Unavailable)
		}
		if err == nil || q.Direct || !errors.Is(err, ledger.ErrUnordered) && !wire.Is(err, wire.Unavailable) {
			return rep, err
		}
		select {
		case <-time.After(retryDelay):
		case <-timeout.C:
			return rep, err
		case <-ctx.Done():
			return rep, err
		}
	}
}

// forward sends an append to the leader. It does not wait for the local replica, which learns of a commit only with the
// leader's next message, tens of milliseconds later. Clients still read their own writes, because reads call catchUp.
func (k *Keeper) forward(ctx context.Context, leader record.NodeID, q wire.AppendRequest) (wire.Appended, error) {
	one, cancel := context.WithTimeoutCause(ctx, leaderTimeout/2,
		wire.Refuse(wire.Unavailable, "append: the leader is not responding"))
	defer cancel()
	one, lost := context.WithCancelCause(one)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		k.watchLeader(one, leader, lost)
	}()
	defer func() { lost(nil); <-watched }()
	return wire.Call(one, k.cfg.Open, leader, wire.Append, wire.AppendRequest{Entries: q.Entries, Direct: true})
}

// watchLeader calls the given cancel function when another keeper becomes the leader. This aborts the pending RPC to
// the old leader, which would hang if that leader was killed. watchLeader returns when ctx is cancelled.
func (k *Keeper) watchLeader(ctx context.Context, leader record.NodeID, lost context.CancelCauseFunc) {
	for ctx.Err() == nil {
		if id, ok := k.cfg.Quorum.Leader(); ok && id != leader {
			lost(wire.Refuse(wire.Unavailable, "append: this keeper is not the leader"))
			return
		}
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
		}
	}
}

// catchUp waits until the local replica has every acknowledged entry, retrying across a leader election. It returns
// Unavailable if no leader confirms that in time. A stale replica must not answer, because a reader would see the log
// shrink, or mistake a missing entry for one that was never written.
func (k *Keeper) catchUp(ctx context.Context) error {
	if err := k.refusal.Load(); err != nil {
		return err
	}
	timeout, why := catchUpTimeout, "the keeper is behind the others or cannot reach a quorum"
	if k.ledger.Err() != nil {
		timeout, why = catchUpTimeout/10, "the keeper's disk is full or fails" // The caller had better ask another.
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		err := k.cfg.Quorum.Fresh(ctx)
		if err == nil {
			return nil
		}
		if !errors.Is(err, ledger.ErrUnordered) || !delay.Sleep(ctx, retryDelay) {
			return &wire.Error{Code: wire.Unavailable, Next: "meshctl mesh keeper list",
				Text: "cannot read the ledger: " + why}
		}
	}
}

// catchUpTo is like catchUp for a read of the log's first size entries, where zero means all of them. That prefix never
// changes, so a replica that has it can answer without a quorum.
func (k *Keeper) catchUpTo(ctx context.Context, size uint64) error {
	if size > 0 && size <= k.Size() {
		return nil
	}
	return k.catchUp(ctx)
}
