package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// keeperTasks holds the outcomes of a keeper's periodic tasks.
type keeperTasks struct {
	rewind, backup, archive atomic.Pointer[error] // why the last attempt failed
	backedUp                atomic.Int64          // time of the newest scheduled backup, in Unix seconds
}

func failure(p *atomic.Pointer[error]) error {
	if err := p.Load(); err != nil {
		return *err
	}
	return nil
}

const (
	rewindEvery        = 2 * time.Second
	archiveCheckEvery  = time.Minute
	defaultBackupEvery = 6 * time.Hour
	backupRetry        = time.Minute
)

func (n *Node) startKeeperTasks() {
	wire.Handle(&n.mux, wire.ApproveRewind,
		func(ctx context.Context, _ wire.Caller, r record.Rewind) (record.Signed[record.Approval], error) {
			return n.keeper.ApproveRewind(ctx, r, record.At(n.cfg.Now()))
		})
	n.runs = append(n.runs, n.afterClockCheck(n.correctLedgerTime), n.watchArchive)
	if n.cfg.Backups != "" {
		n.runs = append(n.runs, n.takeBackups)
	}
}

// correctLedgerTime sets ledger time back whenever it is in the future and this keeper leads, until ctx is cancelled.
func (n *Node) correctLedgerTime(ctx context.Context) error {
	for delay.Sleep(ctx, rewindEvery) {
		now := record.At(n.cfg.Now())
		ahead := n.keeper.LedgerAhead(now)
		if _, leads := n.leadership(); ahead == 0 || !leads {
			n.tasks.rewind.Store(nil)
			continue
		}
		e, err := n.keeper.ProposeRewind(ctx, now)
		if err == nil {
			_, err = n.author.Append(ctx, e)
		}
		if n.tasks.rewind.Store(&err); err == nil {
			n.cfg.Log.Warn("ledger time was in the future, and has been set back", "by", humanize.Span(record.Span(ahead)))
		}
	}
	return nil
}

func (n *Node) watchArchive(ctx context.Context) error {
	for {
		err, every := n.ledger.CheckArchive(), archiveCheckEvery
		if errors.Is(err, ledger.ErrArchive) {
			every = monitorEvery
		} else {
			err = nil // Ledger.Err reports the store's own failures.
		}
		if n.tasks.archive.Store(&err); !delay.Sleep(ctx, every) {
			return nil
		}
	}
}

// takeBackups backs the ledger up on schedule until ctx is cancelled. The schedule survives restarts, because it follows
// from the newest backup.
func (n *Node) takeBackups(ctx context.Context) error {
	every := cmp.Or(n.cfg.BackupEvery, defaultBackupEvery)
	for wait := rewindEvery; delay.Sleep(ctx, wait); {
		var last time.Time
		now := n.cfg.Now()
		for _, at := range n.keeper.Backups(n.cfg.Backups) {
			if !at.After(now) { // A wrong clock may have named one.
				last = at
			}
		}
		if wait = last.Add(every).Sub(now); wait <= 0 {
			err := n.keeper.BackUpTo(ctx, n.cfg.Backups, now)
			if n.tasks.backup.Store(&err); err == nil {
				last = now
			}
			wait = every
		}
		if wait = min(wait, backupRetry); !last.IsZero() {
			n.tasks.backedUp.Store(last.Unix())
		}
	}
	return nil
}

func (n *Node) keeperProblems() (all []wire.Problem) {
	add := func(kind wire.ProblemKind, blocking bool, err error) {
		if err != nil {
			all = append(all, wire.Problem{Kind: kind, Detail: err.Error(), Blocking: blocking})
		}
	}
	switch err := n.ledger.Err(); {
	case errors.Is(err, ledger.ErrFull):
		add(wire.ProblemDiskFull, true, err)
	case errors.Is(err, ledger.ErrCorrupt):
		add(wire.ProblemStateFile, true, err)
	default:
		add(wire.ProblemIO, true, err)
	}
	if known, _ := n.leadership(); !known {
		add(wire.ProblemNoLeader, true, errors.New("the keepers have no leader; see meshctl mesh keeper list"))
	}
	if ahead := n.keeper.LedgerAhead(record.At(n.cfg.Now())); ahead > 0 {
		add(wire.ProblemClock, true, fmt.Errorf("ledger time is %s in the future: %w", humanize.Span(record.Span(ahead)),
			cmp.Or(failure(&n.tasks.rewind), errors.New("the leader sets it back if the keepers' clocks agree"))))
	}
	add(wire.ProblemIO, false, failure(&n.tasks.archive))
	add(wire.ProblemBackup, false, failure(&n.tasks.backup))
	return all
}
