package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// A validatingTransport checks incoming batches and snapshots before raft sees them. A follower never stores an
// invalid batch, so a dishonest leader cannot get forged entries onto a majority.
type validatingTransport struct {
	*raft.NetworkTransport
	m  *Member
	in chan raft.RPC
}

func newValidatingTransport(m *Member) *validatingTransport {
	t := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: m.layer, MaxPool: 3, Timeout: 10 * time.Second, Logger: logger(m.cfg.Log),
		// One request at a time disables raft's pipeline. Its sender can block forever after a follower has rejected a
		// batch, which stops replication to that follower and the leader's shutdown.
		MaxRPCsInFlight: 1,
	})
	return &validatingTransport{NetworkTransport: t, m: m, in: make(chan raft.RPC)}
}

// Consumer implements raft.Transport.
func (g *validatingTransport) Consumer() <-chan raft.RPC { return g.in }

// run forwards valid RPCs to raft and rejects the others, until ctx is cancelled.
func (g *validatingTransport) run(ctx context.Context) {
	for {
		select {
		case rpc := <-g.NetworkTransport.Consumer():
			if err := g.validate(rpc); err != nil {
				rpc.Respond(nil, err)
				continue
			}
			select {
			case g.in <- rpc:
			case <-ctx.Done():
				rpc.Respond(nil, raft.ErrTransportShutdown)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (g *validatingTransport) validate(rpc raft.RPC) error {
	// The snapshot store would take a snapshot without data for a local one, and skip batches that the ledger lacks.
	if snap, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok && snap.Size == 0 {
		return errors.New("the snapshot has no copy of the ledger")
	}
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok {
		return nil
	}
	// Cap the commit index at the last log entry that, according to this request, matches the leader's log (Ongaro,
	// Raft, figure 3.1). Otherwise the raft library could apply later entries in this follower's log, which may be
	// uncommitted leftovers from an earlier leader.
	known := req.PrevLogEntry
	if n := len(req.Entries); n > 0 {
		known = req.Entries[n-1].Index
	}
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, known)
	// A majority may have committed batches while their clocks were wrong. The leader's word for that is not enough, or it
	// could set any time. If another follower has reached the index, a different batch here would be a detectable fork.
	reached := sync.OnceValue(func() uint64 { return g.m.lastIndexOfFollowers(string(req.ID)) })
	for _, l := range req.Entries {
		if l.Type != raft.LogCommand {
			continue
		}
		fresh := l.Term == req.Term && l.Index > req.LeaderCommitIndex
		err := g.m.validateCommand(l.Data, func(batch record.Millis) error {
			err := checkBatchTime(batch, record.At(g.m.cfg.Now()), fresh)
			if err != nil && l.Index <= req.LeaderCommitIndex && l.Index <= reached() {
				return nil
			}
			return err
		})
		if err != nil {
			err = fmt.Errorf("batch %d of term %d: %w", l.Index, l.Term, err)
			g.m.cfg.Log.Warn("quorum: rejected a batch from the leader", "err", err)
			return err
		}
	}
	return nil
}

// lastIndexOfFollowers returns the highest raft index of the keepers other than this one and the named leader.
func (m *Member) lastIndexOfFollowers(leader string) (last uint64) {
	name, err := parseName(leader)
	if err != nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), m.probeTimeout())
	defer cancel()
	for _, k := range m.cfg.current().Value.Keepers {
		if id := k.Key.ID(); id != m.id && id != name.id {
			s, _ := m.stateOf(ctx, id) // A keeper that is down confirms nothing.
			last = max(last, s.Last)
		}
	}
	return last
}

// validateCommand checks a batch's timestamp and signatures, and caches the result for the FSM.
func (m *Member) validateCommand(data []byte, checkTime func(record.Millis) error) error {
	var cmd command
	if err := record.Decode(data, &cmd); err != nil {
		return err
	}
	if err := checkTime(cmd.Time); err != nil {
		return err
	}
	checked := ledger.Check(cmd.Entries)
	for i := range cmd.Entries {
		if err := checked.Err(i); err != nil {
			return fmt.Errorf("entry %d: %w", i, err)
		}
	}
	m.fsm.checked.put(data, checked)
	return nil
}

// checkBatchTime rejects a batch whose timestamp is more than maxClockSkew in the future. If the fresh flag is set,
// it also rejects a timestamp that far in the past. A batch that is committed or from an earlier term is not fresh,
// since it may legitimately be old. This check runs before a batch is stored and not when it is
// applied, because applying a batch must give the same result on every replay.
func checkBatchTime(batch, now record.Millis, fresh bool) error {
	ahead := (batch - now).Duration()
	switch {
	case ahead > maxClockSkew:
		return fmt.Errorf("%w: the batch's timestamp is %v ahead of this keeper's clock", ErrClock, ahead)
	case fresh && -ahead > maxClockSkew:
		return fmt.Errorf("%w: the batch's timestamp is %v behind this keeper's clock", ErrClock, -ahead)
	}
	return nil
}

func (g *validatingTransport) close() error {
	g.CloseStreams()
	return g.NetworkTransport.Close()
}

// disconnect fails all outgoing RPCs, pending and future, so that a keeper that is stopping waits for no peer.
func (g *validatingTransport) disconnect() { g.m.layer.mute(time.Hour) }
