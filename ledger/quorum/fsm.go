package quorum

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// A ledgerFSM is the raft state machine. It applies each committed batch to the ledger exactly once. The ledger
// durably stores the raft index of its last batch, so a restart neither repeats nor skips a batch.
type ledgerFSM struct {
	ledger  *ledger.Ledger
	halt    func(error)
	checked verifiedCache
	ended   chan struct{}
	once    sync.Once
}

func newLedgerFSM(c Config, halt func(error)) *ledgerFSM {
	return &ledgerFSM{ledger: c.Ledger, halt: halt, ended: make(chan struct{})}
}

// stop aborts an Apply that is waiting for free disk space.
func (m *ledgerFSM) stop() { m.once.Do(func() { close(m.ended) }) }

// A result is the FSM's response to the caller that proposed a batch.
type result struct {
	outs []ledger.Outcome
	err  error
}

// Apply implements raft.FSM.
func (m *ledgerFSM) Apply(log *raft.Log) any {
	outs, err := m.applyLog(log)
	return result{outs, err}
}

func (m *ledgerFSM) applyLog(log *raft.Log) ([]ledger.Outcome, error) {
	if log.Index <= m.ledger.RaftIndex() {
		return nil, ledger.ErrAlreadyApplied
	}
	var cmd command
	// A majority of keepers accepted this batch. If this keeper cannot decode it, the keepers are running
	// incompatible releases.
	if err := record.Decode(log.Data, &cmd); err != nil {
		m.halt(fmt.Errorf("batch %d of the raft log: %w", log.Index, err))
		return nil, err
	}
	checked, ok := m.checked.take(log.Data)
	if !ok {
		checked = ledger.Check(cmd.Entries)
	}
	for {
		outs, err := m.ledger.ApplyAt(checked, ledger.Position{Mark: log.Index, Time: cmd.Time})
		switch {
		case err == nil, errors.Is(err, ledger.ErrAlreadyApplied):
			return outs, err
		case !errors.Is(err, ledger.ErrFull) && !errors.Is(err, ledger.ErrArchive):
			m.halt(fmt.Errorf("apply batch %d of the raft log: %w", log.Index, err))
			return nil, err
		}
		// A committed batch cannot be rejected, so wait for free disk space or for the archive, and retry.
		select {
		case <-time.After(diskRetryInterval):
		case <-m.ended:
			return nil, err
		}
	}
}

// diskRetryInterval is how often a batch is retried while the disk is full.
const diskRetryInterval = 200 * time.Millisecond

// Snapshot implements raft.FSM. The ledger is already durable, so there is nothing to copy; see snapshotStore.
func (m *ledgerFSM) Snapshot() (raft.FSMSnapshot, error) { return emptySnapshot{}, nil }

// Restore implements raft.FSM. It has nothing to do, because snapshotSink.Close has already installed the received
// ledger.
func (m *ledgerFSM) Restore(r io.ReadCloser) error { return r.Close() }

// An emptySnapshot is a raft snapshot without data, because the ledger is already on disk.
type emptySnapshot struct{}

func (emptySnapshot) Persist(s raft.SnapshotSink) error { return s.Close() }
func (emptySnapshot) Release()                          {}
