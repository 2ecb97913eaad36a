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
// goes first to the caller's own keeper or to the one that responded most recently, and then to the others in the
// order that a Picker chooses. Keepers is safe for concurrent use.
type Keepers struct {
	picker *Picker
	mesh   record.Mesh
	self   record.NodeID

	last       atomic.Pointer[record.NodeID] // the keeper that responded last
	selfFailed atomic.Pointer[time.Time]     // when the caller's own keeper was last unavailable
}

// selfRetry is how long a node avoids its own keeper after a failure. A keeper is unavailable while it catches up after
// a start, and its node must not depend on a remote keeper from then on.
const selfRetry = 15 * time.Second

// stallTimeout is how long to wait for the first reply of a keeper that still answers probes, for example because only
// its disk hangs. It is longer than a leader election, which the keeper may be waiting for.
const stallTimeout = 2 * time.Second

// KeepersOf returns a client for the keepers of mesh m that connects through o. The last argument is the caller's own
// node ID. If that node is a keeper, it is tried first. The client follows membership changes; see Current.
func KeepersOf(m record.Mesh, o Opener, me record.NodeID) *Keepers {
	k := &Keepers{picker: PickerOf(o), mesh: m, self: me}
	k.picker.markLocal(me)
	k.last.Store(&me)
	k.selfFailed.Store(new(time.Time))
	return k
}

func (k *Keepers) current() []record.Member { return Current(k.picker, k.mesh).Keepers }

// preferred returns the keepers, starting with the one to try first.
func (k *Keepers) preferred() []record.NodeID {
	ids := IDs(k.current())
	first := slices.Index(ids, k.self)
	if first < 0 || time.Since(*k.selfFailed.Load()) < selfRetry {
		first = max(0, slices.Index(ids, *k.last.Load()))
	}
	return slices.Concat(ids[first:], ids[:first])
}

// Try runs f against the keepers like Picker.Try, for a caller that needs several replies from the same keeper.
func (k *Keepers) Try(ctx context.Context, f func(context.Context, record.NodeID) error) error {
	return k.picker.Try(ctx, k.preferred(), f)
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
// If all other keepers fail, it retries the first one that stalled, for as long as that keeper answers probes.
func AskStream[Q, R any](ctx context.Context, k *Keepers, v RPC[Q, R], q Q) iter.Seq2[R, error] {
	return func(yield func(R, error) bool) {
		var stalled []record.NodeID
		ask := func(ctx context.Context, id record.NodeID) iter.Seq2[R, error] {
			return askOne(ctx, k, id, v, q, func() { stalled = append(stalled, id) })
		}
		begun := false
		for r, err := range streamAny(ctx, k.picker, k.preferred(), ask) {
			if !begun && len(stalled) > 0 && Is(err, Unavailable) && ctx.Err() == nil {
				streamGuarded(ctx, k.picker, stalled[0], v, q)(yield)
				return
			}
			begun = true
			if !yield(r, err) {
				return
			}
		}
	}
}

// askOne makes a streaming call to one keeper. If the mesh has other keepers and the first reply takes longer than
// stallTimeout, it calls onStall and yields an Unavailable error.
func askOne[Q, R any](
	ctx context.Context, k *Keepers, id record.NodeID, v RPC[Q, R], q Q, onStall func(),
) iter.Seq2[R, error] {
	return func(yield func(R, error) bool) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		stall := Refuse(Unavailable, "the keeper did not respond")
		timer := time.AfterFunc(stallTimeout, func() { cancel(stall) })
		defer timer.Stop()
		if len(k.current()) == 1 || follows(q) {
			timer.Stop()
		}
		for r, err := range Stream(ctx, k.picker.Opener, id, v, q) {
			timer.Stop()
			if err == nil {
				k.last.Store(&id)
			} else if errors.Is(context.Cause(ctx), stall) {
				err = stall
				onStall()
			}
			if id == k.self && Is(err, Unavailable) {
				k.selfFailed.Store(new(time.Now()))
			}
			if !yield(r, err) {
				return
			}
		}
	}
}

// follows reports whether a request waits for future entries, so that its first reply may take any time.
func follows(q any) bool {
	switch q := q.(type) {
	case QueryRequest:
		return q.Follow
	case FollowRequest:
		return true
	}
	return false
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
