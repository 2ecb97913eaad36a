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
	"idlemesh/mesh/internal/clock"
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
	rewindAfter        = 8 * time.Second // lets peers reconnect and NTP set the clock after a start
	archiveCheckEvery  = time.Minute
	defaultBackupEvery = 6 * time.Hour
	backupRetry        = time.Minute
)

func (n *Node) startKeeperTasks() {
	wire.Handle(&n.mux, wire.ApproveRewind,
		func(ctx context.Context, _ wire.Caller, r record.Rewind) (record.Signed[record.Approval], error) {
			return n.keeper.ApproveRewind(ctx, r, record.At(n.cfg.Now()), n.quorumConfirmsClock())
		})
	n.runs = append(n.runs, n.afterClockCheck(n.correctLedgerTime), n.watchArchive)
	if n.mesh.Value.FeatureLevel().IsRetired() {
		n.runs = append(n.runs, n.afterClockCheck(n.raiseRetiredLevel))
	}
	if n.cfg.Backups != "" {
		n.runs = append(n.runs, n.takeBackups)
	}
}

// quorumConfirmsClock reports whether the approvals of several keepers are evidence for their time. Clocks that were
// all reset agree too, but on a time before the mesh existed.
func (n *Node) quorumConfirmsClock() bool {
	m := n.current()
	return m.Quorum > 1 && record.At(n.cfg.Now()) >= m.Created
}

// correctLedgerTime sets ledger time back whenever it is in the future and this keeper leads, until ctx is cancelled.
func (n *Node) correctLedgerTime(ctx context.Context) error {
	for right := time.Now(); delay.Sleep(ctx, rewindEvery); {
		ahead := n.keeper.LedgerAhead(record.At(n.cfg.Now()))
		if _, leads := n.leadership(); ahead == 0 || !leads {
			right = time.Now()
			n.tasks.rewind.Store(nil)
		} else if time.Since(right) >= rewindAfter {
			err := n.rewind(ctx)
			n.tasks.rewind.Store(&err)
			if err == nil {
				n.cfg.Log.Warn("ledger time was in the future, and has been set back", "by", humanize.Span(record.Span(ahead)))
			}
		}
	}
	return nil
}

// rewind appends a correction of ledger time. A keeper that needs no other approval first asks its peers for the time.
func (n *Node) rewind(ctx context.Context) error {
	confirmed := n.quorumConfirmsClock()
	if n.current().Quorum <= 1 {
		peers := n.clockPeers()
		if len(peers.ids) == 0 { // A gateway with a wrong clock rejects all adverts, but the providers stay connected.
			for _, p := range n.endpoint.Peers() {
				if p.ID != n.ID() && len(peers.ids) < maxClockPeers {
					peers.ids = append(peers.ids, p.ID)
				}
			}
		}
		times := n.askTime(ctx, peers)
		agreed, ok := clock.Agreed(times, len(times)/2+1)
		if confirmed = ok && agreed.Sub(n.cfg.Now()).Abs() <= clock.MaxSkew; len(times) > 0 && !confirmed {
			return fmt.Errorf("the %s contradict this machine's clock; see meshctl mesh status", peers.name)
		}
	}
	e, err := n.keeper.ProposeRewind(ctx, record.At(n.cfg.Now()), confirmed)
	if err == nil {
		_, err = n.author.Append(ctx, e)
	}
	return err
}

func (n *Node) watchArchive(ctx context.Context) error {
	for {
		err, every := n.ledger.CheckArchive(), archiveCheckEvery
		if errors.Is(err, ledger.ErrArchive) {
			every = monitorEvery
		} else {
			err = nil // Ledger.Err reports the store's own failures.
		}
		n.tasks.archive.Store(&err)
		if !delay.Sleep(ctx, every) {
			return nil
		}
	}
}

// takeBackups backs the ledger up on schedule until ctx is cancelled. The schedule survives restarts, because it
// follows from the newest backup.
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
			n.tasks.backup.Store(&err)
			if err == nil {
				last = now
			}
			wait = every
		}
		wait = min(wait, backupRetry)
		if !last.IsZero() {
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
