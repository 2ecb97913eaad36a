package lease

import (
	"context"
	"time"

	"idlemesh/mesh/wire"
)

// This file says when a durable service must take a snapshot out of turn, and why it cannot take any.

// A saving holds the demands on a durable service's snapshots. The Lease's mutex guards it.
type saving struct {
	wanted    uint64 // the last call for whose snapshot a caller waits
	obstacle  string // why the service is not being saved
	isLeaving bool
}

// LeaveNotice is how long before the end of a window a durable service begins its last snapshot.
const LeaveNotice = 30 * time.Second

// saveCalls handles the SaveCalls RPC.
func (s *Server) saveCalls(_ context.Context, c wire.Caller, q wire.SaveRequest) (wire.SaveReply, error) {
	l, err := s.findService(c, q.Lease)
	if err != nil {
		return wire.SaveReply{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.saving.wanted = max(l.saving.wanted, min(q.UpTo, l.order.answered.Load()))
	return wire.SaveReply{Unsaved: l.saving.obstacle}, nil
}

// WantsSnapshotAfter reports whether a caller waits for the snapshot of a call after the one with the given number.
func (l *Lease) WantsSnapshotAfter(calls uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.saving.wanted > calls
}

// SetUnsaved records why a durable service is not being saved, for its callers. An empty text says that it is saved.
func (l *Lease) SetUnsaved(why string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.saving.obstacle = why
}

// Leave has a running durable service take a last snapshot and end its run, and reports whether it will. A service that
// cannot be saved stays, as other tasks do. Unlike a preemption, Leave sets no deadline, so a large snapshot can
// take its time. It is idempotent.
func (l *Lease) Leave() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.saving.isLeaving && l.Job.Value.IsDurable() && !l.Ended() && l.savable.Load() && l.saving.obstacle == "" {
		l.saving.isLeaving = true
		select {
		case l.preemption <- LeaveNotice:
		default: // A notice is already pending.
		}
	}
	return l.saving.isLeaving && !l.Ended()
}
