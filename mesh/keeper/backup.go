package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"idlemesh/ledger"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/wire"
)

var errNoHead = errors.New("no quorum of keepers has signed a tree head yet")

func (k *Keeper) backup(ctx context.Context, _ wire.Caller, q wire.BackupRequest) (wire.HeadReply, error) {
	if !filepath.IsAbs(q.Dir) {
		return wire.HeadReply{}, wire.Refuse(wire.Invalid, "backup: the directory must be an absolute path")
	}
	_ = k.catchUp(ctx) // Without a quorum, an older backup is better than none.
	h := k.cfg.Quorum.Head(ctx)
	if h.Note == "" { // The code Unavailable would tell the operator that this node does not respond.
		return wire.HeadReply{}, &wire.Error{Code: wire.Internal, Text: "backup: " + errNoHead.Error(),
			Next: "start the other keepers"}
	}
	if err := k.ledger.Backup(q.Dir, h); err != nil {
		return wire.HeadReply{}, operatorError(err)
	}
	return wire.HeadReply{Size: h.Size, Root: h.Root, Note: h.Note}, nil
}

func (k *Keeper) archive(
	ctx context.Context, _ wire.Caller, q wire.ArchiveRequest, send func(wire.ArchiveReply) error,
) error {
	if !filepath.IsAbs(q.Dir) {
		return wire.Refuse(wire.Invalid, "archive: the directory must be an absolute path")
	}
	size, err := k.ledger.Archive(ctx, q.Dir, q.Before, func(done, total uint64) {
		_ = send(wire.ArchiveReply{Done: done, Total: total}) // If the caller has gone, ctx ends the work.
	})
	if err != nil {
		return operatorError(err)
	}
	return send(wire.ArchiveReply{Done: size, Total: size})
}

// operatorError is like toWireError for the keeper's operator, who must mend a missing archive instead of retrying.
func operatorError(err error) error {
	if errors.Is(err, ledger.ErrArchive) {
		return wire.Refuse(wire.Internal, err.Error())
	}
	return toWireError(err, wire.Internal)
}

// keptBackups is the number of scheduled backups that a keeper retains.
const keptBackups = 8

// backupLayout is the format of the time in the name of a scheduled backup.
const backupLayout = "20060102T150405Z"

// backupPrefix keeps keepers that share a directory from deleting each other's backups.
func (k *Keeper) backupPrefix() string { return "ledger-" + k.cfg.ID.Short() + "-" }

// Backups returns the times of this keeper's scheduled backups in dir, oldest first.
func (k *Keeper) Backups(dir string) (all []time.Time) {
	files, _ := os.ReadDir(dir) // BackUpTo reports a directory that cannot be used.
	for _, f := range files {
		if name, ours := strings.CutPrefix(f.Name(), k.backupPrefix()); ours {
			if at, err := time.Parse(backupLayout, name); err == nil {
				all = append(all, at)
			}
		}
	}
	return all
}

// BackUpTo adds a backup to dir, and deletes all but the newest eight. A backup appears under its name only when it is
// complete.
func (k *Keeper) BackUpTo(ctx context.Context, dir string, now time.Time) error {
	path := func(at time.Time) string { return filepath.Join(dir, k.backupPrefix()+at.UTC().Format(backupLayout)) }
	head := k.cfg.Quorum.Head(ctx)
	if head.Note == "" {
		return errNoHead
	}
	partial, older := filepath.Join(dir, k.backupPrefix()+"partial"), k.Backups(dir)
	err := os.RemoveAll(partial)
	if err == nil {
		err = k.ledger.Backup(partial, head)
	}
	if err == nil {
		err = os.Rename(partial, path(now))
	}
	if err == nil {
		err = atomicfile.SyncDir(dir)
	}
	for _, at := range older[:max(0, len(older)+1-keptBackups)] {
		if err == nil {
			err = os.RemoveAll(path(at))
		}
	}
	if err != nil {
		return fmt.Errorf("scheduled backup: %w", err)
	}
	return nil
}
