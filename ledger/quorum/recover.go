package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"idlemesh/ledger/record"
)

// Keepers that have ledgers but no raft state form a new cluster. That is their situation after a restore, and after
// Recover. The keeper with the longest ledger founds the cluster, and the others receive a copy from it.

// recoveryMarker names the file with which Recover lets a keeper found a cluster with a quorum instead of all keepers.
const recoveryMarker = "recover"

// Recover prepares a stopped keeper for a new cluster, after a majority of the old one has lost its raft logs. It
// applies every batch of the keeper's own raft log, since any of them may have been acknowledged, and then calls
// Retire. Batches that reached only other keepers are lost. Recover can be repeated after a crash.
func Recover(dir string, c Config) error {
	m, err := Open(dir, c)
	if err != nil {
		return err
	}
	if err := errors.Join(m.applyRemainingLog(), m.Close()); err != nil {
		return fmt.Errorf("apply the raft log: %w", err)
	}
	if err := Retire(m.cfg.FS, dir, m.cfg.Now()); err != nil {
		return err
	}
	if err := m.cfg.FS.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := syncDir(m.cfg.FS, m.cfg.FS.PathDir(dir)); err != nil {
		return err
	}
	return writeFile(m.cfg.FS, dir, m.cfg.FS.PathJoin(dir, recoveryMarker), nil)
}

// Retire moves a stopped keeper's raft state aside, if it has any. The keeper then starts as one that has lost its
// raft log. A nil file system means the operating system's.
func Retire(files vfs.FS, dir string, now time.Time) error {
	files = cmp.Or(files, vfs.Default)
	err := files.Rename(dir, dir+now.UTC().Format(".20060102T150405.000Z"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return cmp.Or(err, syncDir(files, files.PathDir(dir)))
}

func (m *Member) applyRemainingLog() error {
	first, errFirst := m.logs.FirstIndex()
	last, errLast := m.logs.LastIndex()
	if err := errors.Join(errFirst, errLast); err != nil {
		return err
	}
	m.fsm.stop() // A full disk then fails the batch, instead of delaying it.
	for i := max(first, m.cfg.Ledger.RaftIndex()+1, m.snaps.index()+1); i <= last; i++ {
		var log raft.Log
		err := m.logs.GetLog(i, &log)
		if err == nil && log.Type == raft.LogCommand {
			_, err = m.fsm.applyLog(&log)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitCluster reports true once raft may start, and false if ctx is cancelled first. A keeper that has only a ledger
// waits until it has found a cluster or founded one, because raft reads its snapshot only when it starts.
func (m *Member) awaitCluster(ctx context.Context) (start bool, _ error) {
	last, err := m.logs.LastIndex()
	if err != nil {
		return false, err
	}
	marker := m.cfg.FS.PathJoin(m.dir, recoveryMarker)
	_, errMarker := m.cfg.FS.Stat(marker)
	m.forming.Store(last == 0 && m.snaps.index() == 0 && m.cfg.Ledger.Head().Size > 0)
	for why := ""; m.forming.Load() && m.snaps.index() == 0; {
		cluster, err := m.planCluster(ctx, errMarker == nil)
		if err == nil {
			if err := m.found(cluster); err != nil {
				return false, err
			}
			break
		}
		if err.Error() != why {
			why = err.Error()
			m.cfg.Log.Warn("quorum: waiting to form a cluster", "for", why)
		}
		select {
		case <-time.After(m.pollInterval()):
		case <-ctx.Done():
			return false, nil
		}
	}
	if errMarker == nil {
		return true, m.cfg.FS.Remove(marker)
	}
	return true, nil
}

// A blankKeeper is a reachable keeper without raft state.
type blankKeeper struct {
	record.Member
	name serverName
	size uint64
}

// planCluster returns the cluster that this keeper should found, or no servers if another keeper already has one. An
// error says what to wait for.
func (m *Member) planCluster(ctx context.Context, recovering bool) (cluster raft.Configuration, _ error) {
	mesh := m.cfg.current().Value
	var up []blankKeeper
	var missing, unconfirmed error
	for _, k := range mesh.Keepers {
		// An absent keeper is listed under a name that it cannot have, so that it joins like one that has lost its log.
		name, suffrage := serverName{k.Key.ID(), "absent"}, raft.Nonvoter
		s, err := m.stateOf(ctx, name.id)
		switch reported, errName := parseName(s.Name); {
		case err != nil:
			missing = cmp.Or(missing, fmt.Errorf("keeper %s: %w", name.id.Short(), err))
		case errName != nil || reported.id != name.id:
			return cluster, fmt.Errorf("keeper %s reports an unexpected name %.80q", name.id.Short(), s.Name)
		case !s.Blank: // A ledger with entries that the cluster lacks would skip the cluster's next batches.
			if unconfirmed = m.compareLedger(ctx, k, m.cfg.Ledger.Head().Size); unconfirmed == nil {
				return raft.Configuration{}, nil
			}
		default:
			name, suffrage, up = reported, raft.Voter, append(up, blankKeeper{k, reported, s.Size})
		}
		cluster.Servers = append(cluster.Servers, raft.Server{Suffrage: suffrage, ID: name.server(), Address: name.address()})
	}
	if unconfirmed != nil {
		return cluster, unconfirmed
	}
	// An absent keeper may have newer entries, so only an operator may decide to do without it.
	if missing != nil && !recovering {
		return cluster, fmt.Errorf("%w; if it is lost for good, run meshctl ledger recover", missing)
	}
	if need := max(len(mesh.Keepers)/2+1, int(mesh.Quorum)); len(up) < need {
		return cluster, fmt.Errorf("a quorum of %d keepers, but %d are up: %w", need, len(up), missing)
	}
	return cluster, m.checkFounder(ctx, up)
}

// checkFounder returns an error unless this keeper's ledger contains those of all the others.
func (m *Member) checkFounder(ctx context.Context, up []blankKeeper) error {
	longest := slices.MaxFunc(up, func(a, b blankKeeper) int { return cmp.Compare(a.size, b.size) })
	if longest.name.id != m.id {
		return fmt.Errorf("keeper %s, which has the longest ledger", longest.name.id.Short())
	}
	if m.cfg.Ledger.Mesh().Value.MemberChanges() < m.cfg.current().Value.MemberChanges() {
		return errors.New("a newer backup, because this ledger lacks a change of the members")
	}
	for _, k := range up {
		if k.size == 0 || k.name.id == m.id {
			continue
		}
		if err := m.compareLedger(ctx, k.Member, k.size); err != nil {
			return err
		}
	}
	return nil
}

// compareLedger returns an error unless another keeper's ledger starts with the same given number of entries.
func (m *Member) compareLedger(ctx context.Context, k record.Member, size uint64) error {
	own, err := m.cfg.Ledger.HeadAt(size)
	if err != nil {
		return err
	}
	switch theirs := m.requestSignature(ctx, k, own); {
	case theirs.Note == "":
		return fmt.Errorf("keeper %s to confirm the first %d entries of this ledger", k.Key.ID().Short(), size)
	case theirs.Root != own.Root:
		return fmt.Errorf("an operator to move one ledger aside, because that of keeper %s differs", k.Key.ID().Short())
	}
	return nil
}

// found makes the ledger the first snapshot of a new cluster. Raft's indexes continue from the ledger's. It does
// nothing for a cluster without servers.
func (m *Member) found(cluster raft.Configuration) error {
	if len(cluster.Servers) == 0 {
		return nil
	}
	l := m.cfg.Ledger
	if err := l.BeginReplication(); err != nil {
		return err
	}
	at := l.RaftIndex()
	m.cfg.Log.Warn("quorum: forming a new cluster from this keeper's ledger", "entries", l.Head().Size)
	return m.snaps.commit(&snapshotMeta{Index: at, Term: 1, Config: raft.EncodeConfiguration(cluster), Since: at}, at)
}
