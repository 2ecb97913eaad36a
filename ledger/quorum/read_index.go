package quorum

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Fresh implements raft's ReadIndex, which makes subsequent local reads linearizable. It returns once this keeper's
// ledger contains every entry that any keeper had acknowledged before the call. It fails if there is no leader, and
// reads may then be stale.
func (m *Member) Fresh(ctx context.Context) error {
	size, err := m.leaderSize(ctx)
	if err == nil {
		err = m.cfg.Ledger.Await(ctx, size)
	}
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	return nil
}

// leaderSize returns the number of entries in the leader's ledger, read at some point during the call.
func (m *Member) leaderSize(ctx context.Context) (uint64, error) {
	r, err := m.leading()
	if err == nil {
		return m.verifiedSize(ctx, r)
	}
	var notLeader *NotLeaderError
	if !errors.As(err, &notLeader) {
		return 0, err
	}
	rep, err := call[emptyRequest, readReply](ctx, m, notLeader.Leader, streamRead, emptyRequest{})
	if err == nil && rep.Why != "" {
		err = errors.New(rep.Why)
	}
	if err != nil {
		return 0, fmt.Errorf("%w: %w", ErrNoLeader, err)
	}
	return rep.Size, nil
}

// verifiedSize confirms that this keeper is still the leader and returns the size of its ledger. It first waits until
// all committed batches are applied locally. Otherwise it could report a smaller size than a client has already seen
// on a faster follower.
func (m *Member) verifiedSize(ctx context.Context, r *raft.Raft) (uint64, error) {
	term := r.CurrentTerm()
	m.mu.Lock()
	known := m.term == term
	m.mu.Unlock()
	if !known { // Batches acknowledged by earlier leaders may not be applied yet.
		if err := r.Barrier(changeTimeout).Error(); err != nil {
			return 0, fmt.Errorf("%w: %w", ErrNoLeader, err)
		}
	}
	if err := m.awaitApplied(ctx, r.CommitIndex()); err != nil {
		return 0, err
	}
	size := m.cfg.Ledger.Head().Size
	if err := r.VerifyLeader().Error(); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrNoLeader, err)
	}
	if r.CurrentTerm() != term {
		return 0, ErrNoLeader
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.term = term
	return size, nil
}

// awaitApplied returns once the ledger has applied every batch up to the given raft index. Raft's own applied index
// is not enough: it advances when a batch is handed to the FSM, not when the FSM has finished.
func (m *Member) awaitApplied(ctx context.Context, index uint64) error {
	last, err := m.logs.lastCommand(index)
	if err != nil {
		return err
	}
	for m.cfg.Ledger.RaftIndex() < last {
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// A readReply is the leader's answer to a follower's ReadIndex request.
type readReply struct {
	Size uint64 `cbor:"1,keyasint"`
	Why  string `cbor:"2,keyasint,omitempty"` // error message; empty on success
}

func (m *Member) handleRead(ctx context.Context) readReply {
	r, err := m.leading()
	if err != nil {
		return readReply{Why: err.Error()}
	}
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	size, err := m.verifiedSize(ctx, r)
	if err != nil {
		return readReply{Why: err.Error()}
	}
	return readReply{Size: size}
}
