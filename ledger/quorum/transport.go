package quorum

import (
	"context"
	"errors"
	"fmt"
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
	for _, l := range req.Entries {
		if l.Type != raft.LogCommand {
			continue
		}
		fresh := l.Term == req.Term && l.Index > req.LeaderCommitIndex
		if err := g.m.validateCommand(l.Data, fresh); err != nil {
			err = fmt.Errorf("batch %d of term %d: %w", l.Index, l.Term, err)
			g.m.cfg.Log.Warn("quorum: rejected a batch from the leader", "err", err)
			return err
		}
	}
	return nil
}

// validateCommand checks a batch's timestamp and signatures, and caches the result for the FSM. The boolean argument
// says whether the timestamp must be recent. It is false for batches that are already committed or come from an
// earlier term, since those may legitimately be old.
func (m *Member) validateCommand(data []byte, fresh bool) error {
	var cmd command
	if err := record.Decode(data, &cmd); err != nil {
		return err
	}
	if err := checkBatchTime(cmd.Time, record.At(m.cfg.Now()), fresh); err != nil {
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
// it also rejects a timestamp that far in the past. This check runs before a batch is stored and not when it is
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
