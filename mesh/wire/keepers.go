package wire

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
)

// Keepers is a failover client for a mesh's keepers (ledger replicas). Any keeper can handle a request. Each request
// goes first to the keeper that responded most recently, and then to the next keeper if there is no response. Keepers
// is safe for concurrent use.
type Keepers struct {
	open Opener
	ids  []record.NodeID
	last atomic.Int32 // index of the keeper that responded last
}

// failoverTimeout is how long to wait for a keeper before trying another. It is longer than a leader election, which
// the keeper may be waiting for.
const failoverTimeout = 1500 * time.Millisecond

// KeepersOf returns a client for the keepers of mesh m that connects through o. The last argument is the caller's own
// node ID. If that node is a keeper, it is tried first.
func KeepersOf(m record.Mesh, o Opener, me record.NodeID) *Keepers {
	k := &Keepers{open: o}
	for _, x := range m.Keepers {
		k.ids = append(k.ids, x.Key.ID())
	}
	k.last.Store(int32(max(0, slices.Index(k.ids, me))))
	return k
}

// Ask calls the RPC v on the keepers and returns the first response that is not Unavailable.
func Ask[Q, R any](ctx context.Context, k *Keepers, v RPC[Q, R], q Q) (R, error) {
	for r, err := range AskStream(ctx, k, v, q) {
		return r, err
	}
	var none R
	return none, &Error{Code: Internal, Text: v.name + ": no answer"}
}

// AskStream calls the streaming RPC v on a keeper and yields its replies. It fails over only before the first reply.
// If all other keepers fail, it retries the first one that timed out, with no limit other than ctx.
func AskStream[Q, R any](ctx context.Context, k *Keepers, v RPC[Q, R], q Q) iter.Seq2[R, error] {
	return func(yield func(R, error) bool) {
		first, slow := int(k.last.Load()), -1
		for n := range k.ids {
			at, more := (first+n)%len(k.ids), n+1 < len(k.ids) || slow >= 0
			settled, silent := askOne(ctx, k, at, more, v, q, yield)
			if settled {
				return
			}
			if silent && slow < 0 {
				slow = at
			}
		}
		if slow >= 0 {
			askOne(ctx, k, slow, false, v, q, yield)
		}
	}
}

var errKeeperTimeout = errors.New("the keeper did not respond")

// askOne makes a streaming call to one keeper. If other keepers are left to try, it gives up after failoverTimeout.
// The first result is true if the call is complete and no other keeper should be tried. The second result is true if
// the call timed out.
func askOne[Q, R any](
	ctx context.Context, k *Keepers, at int, more bool, v RPC[Q, R], q Q, yield func(R, error) bool,
) (settled, silent bool) {
	one, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if more {
		late := time.AfterFunc(failoverTimeout, func() { cancel(errKeeperTimeout) })
		defer late.Stop()
		whole := yield
		yield = func(r R, err error) bool { late.Stop(); return whole(r, err) }
	}
	for r, err := range Stream(one, k.open, k.ids[at], v, q) {
		silent = errors.Is(context.Cause(one), errKeeperTimeout)
		if err != nil && more && !settled && ctx.Err() == nil && (silent || Is(err, Unavailable)) {
			return false, silent
		}
		if settled = true; err == nil {
			k.last.Store(int32(at))
		}
		if !yield(r, err) || err != nil {
			return true, false
		}
	}
	return true, false // the stream ended normally
}

// A QuorumRequest asks a keeper for the status of all keepers in the mesh file.
type QuorumRequest struct{}

// A KeeperInfo is the status of one keeper.
type KeeperInfo struct {
	ID     record.NodeID `cbor:"1,keyasint" json:"node"`
	Member bool          `cbor:"2,keyasint,omitempty" json:"member"` // is a raft member and receives every entry
	Votes  bool          `cbor:"3,keyasint,omitempty" json:"votes"`  // is a voting member
	Leads  bool          `cbor:"4,keyasint,omitempty" json:"leads"`  // is the raft leader
	Up     bool          `cbor:"5,keyasint,omitempty" json:"up"`     // responds to requests
	Size   uint64        `cbor:"6,keyasint,omitempty" json:"entries"`
	// Ahead is how far this keeper's clock is ahead of the clock of the keeper that answered the request.
	Ahead record.Millis `cbor:"7,keyasint,omitempty" json:"clock_ahead_ms"`
}

// A MembershipChange adds a keeper listed in the mesh file to the raft group, or removes it. It must be signed by a
// keeper.
type MembershipChange struct {
	Mesh   record.Ref    `cbor:"1,keyasint"`
	Keeper record.NodeID `cbor:"2,keyasint"`
	Remove bool          `cbor:"3,keyasint,omitempty"`
	At     record.Millis `cbor:"4,keyasint"`
}

// Type implements record.Record.
func (MembershipChange) Type() record.Type { return "idlemesh/seating" }

// maxMembershipSkew is how far, in ms, the timestamp of a MembershipChange may differ from the current time.
const maxMembershipSkew = 5 * 60_000

// Check rejects a MembershipChange that is not signed by a keeper of the given mesh, is for another mesh, or is not
// recent.
func (r SeatRequest) Check(mesh record.Signed[record.Mesh], now record.Millis) error {
	s := r.Seating
	_, ok := mesh.Value.Keeper(s.By())
	switch {
	case !ok:
		return Refuse(Denied, "seat: "+s.By().Short()+" is not a keeper of this mesh")
	case s.Value.Mesh != mesh.Ref():
		return Refuse(Denied, "the membership change is for another mesh")
	case s.Value.At < now-maxMembershipSkew || s.Value.At > now+maxMembershipSkew:
		return &Error{
			Code: Denied,
			Text: "the membership change's timestamp differs from the keeper's clock by more than 5 minutes",
			Next: "synchronise the clocks",
		}
	}
	return nil
}

// A SeatRequest carries a signed MembershipChange.
type SeatRequest struct {
	Seating record.Signed[MembershipChange] `cbor:"1,keyasint"`
	// Direct is set by a keeper that forwards the request to the leader.
	Direct bool `cbor:"2,keyasint,omitempty"`
}
