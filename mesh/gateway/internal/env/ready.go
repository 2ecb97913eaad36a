package env

import (
	"context"
	"time"

	"idlemesh/mesh/wire"
)

// syncTimeout is how long a gateway may go without confirming that it has the whole ledger before it reports that it is
// not ready. It is longer than a leader election.
const syncTimeout = 5 * time.Second

// SetReady declares that the gateway has caught up with the ledger. It must be called only once.
func (e *Env) SetReady() { close(e.ready) }

// Ready returns a channel that is closed once the gateway has caught up with the ledger.
func (e *Env) Ready() <-chan struct{} { return e.ready }

// IsReady reports whether the gateway has caught up with the ledger. Until then, the entries that it applies are old.
func (e *Env) IsReady() bool {
	select {
	case <-e.ready:
		return true
	default:
		return false
	}
}

// AwaitReady blocks until the gateway has caught up with the ledger. If that takes long and another gateway is ready,
// it returns Unavailable, so that the caller fails over.
func (e *Env) AwaitReady(ctx context.Context) error {
	for !e.IsReady() {
		select {
		case <-e.ready:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Second):
			if up, _ := e.Peers.List(); len(up) > 0 {
				return &wire.Error{Code: wire.Unavailable, Text: "the gateway is still reading the ledger",
					Next: "try again"}
			}
		}
	}
	return nil
}

// UpToDate reports whether the gateway is a member, has caught up with the ledger and is still following it. Unlike the
// other methods it takes the follower's lock, so it must not be called under another lock.
func (e *Env) UpToDate() bool {
	return e.IsReady() && e.IsMember(e.ID) && (!e.HasPeers() || e.Ledger.SinceSync() < syncTimeout)
}
