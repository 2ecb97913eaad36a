package keeper

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A remoteLeader acknowledges every append, and never tells its follower about the commit.
type remoteLeader struct{ size uint64 }

func (l remoteLeader) Open(ctx context.Context, _ record.NodeID, _ string) (io.ReadWriteCloser, error) {
	m := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone }}
	wire.Handle(m, wire.Append, func(context.Context, wire.Caller, wire.AppendRequest) (wire.Appended, error) {
		return wire.Appended{Size: l.size}, nil
	})
	here, there := net.Pipe()
	go m.Serve(context.WithoutCancel(ctx), record.NodeID{}, there)
	return here, nil
}

// An author sends one batch at a time, so a follower that waited for its replica would limit the author's throughput.
func TestFollowerAcknowledgesAnAppendWithoutWaitingForItsReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, leader := openLedger(t), remoteLeader{size: 7}
		k := New(l, Config{ID: record.NodeID{1}, Open: leader, Quorum: soloQuorum{l, record.NodeID{2}}})
		begin := time.Now()
		rep, err := k.append(t.Context(), wire.Caller{}, wire.AppendRequest{})
		if waited := time.Since(begin); err != nil || rep.Size != leader.size || waited != 0 {
			t.Errorf("size %d (%v) after %v, want the leader's reply at once", rep.Size, err, waited)
		}
	})
}
