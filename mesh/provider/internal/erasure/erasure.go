// Package erasure deletes a provider's copies of the data of jobs without retention.
//
// It lists each blob before the blob is stored, in a file that survives a restart. A Table is safe for concurrent use,
// and calls its callbacks without holding its lock.
package erasure

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/wire"
)

// Blobs is what a Table needs from the node's store.
type Blobs interface {
	Has(record.Ref) bool
	Erase(...record.Ref) (bytes int64, err error)
}

// Config configures a Table. All fields but Dir are required.
type Config struct {
	Dir   string // for the lists; empty keeps them only in memory
	Blobs Blobs
	// InUse reports whether a job has a running or undelivered task, or a running task reads one of some blobs.
	InUse func(job record.Ref, blobs []record.Ref) bool
	// EraseWorker ends a job's worker and deletes its compiled module.
	EraseWorker func(record.Signed[record.Job]) error
	Log         *slog.Logger
}

// A list names the blobs that this node has stored for a job. It never names a blob that was here before, so a tenant
// cannot delete other data by naming its hash as an input.
type list struct {
	Job       record.Signed[record.Job] `cbor:"1,keyasint"`
	Downloads []record.Ref              `cbor:"2,keyasint,omitempty"`
	Outputs   []record.Ref              `cbor:"3,keyasint,omitempty"` // includes manifests and snapshots
}

// A Table holds a list for each job. A list stays until the job's retention ends, because each of the job's gateways
// asks for its outputs.
type Table struct {
	cfg Config

	mu    sync.Mutex
	lists map[record.Ref]list
}

// Open returns a table with the lists in c.Dir.
func Open(c Config) (*Table, error) {
	t := &Table{cfg: c, lists: map[record.Ref]list{}}
	if c.Dir == "" {
		return t, nil
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, err
	}
	files, err := os.ReadDir(c.Dir)
	for _, f := range files {
		var l list
		b, err := os.ReadFile(filepath.Join(c.Dir, f.Name()))
		if err == nil {
			err = record.Decode(b, &l)
		}
		if err != nil {
			c.Log.Warn("cannot read a list of blobs to erase", "file", f.Name(), "err", err)
		} else if l.Job.Ref().String() == f.Name() {
			t.lists[l.Job.Ref()] = l
		}
	}
	return t, err
}

func (t *Table) path(job record.Ref) string { return filepath.Join(t.cfg.Dir, job.String()) }

// AddDownloads lists the blobs that a job's task is about to download.
func (t *Table) AddDownloads(job record.Signed[record.Job], blobs []record.Blob) error {
	return t.update(job, func(l *list) {
		for _, b := range blobs {
			if !t.cfg.Blobs.Has(b.Ref) && !slices.Contains(l.Downloads, b.Ref) {
				l.Downloads = append(l.Downloads, b.Ref)
			}
		}
	})
}

// AddOutput lists a blob that a job's task has made.
func (t *Table) AddOutput(job record.Signed[record.Job], ref record.Ref) error {
	return t.update(job, func(l *list) { l.Outputs = append(l.Outputs, ref) })
}

// update durably changes a job's list. It does nothing for a job with retention.
func (t *Table) update(job record.Signed[record.Job], change func(*list)) error {
	if !job.Value.NoRetention {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.lists[job.Ref()]
	l.Job = job
	change(&l)
	t.lists[job.Ref()] = l
	if t.cfg.Dir == "" {
		return nil
	}
	b, err := record.Encode(l)
	if err == nil {
		err = atomicfile.WriteFile(t.path(job.Ref()), b)
	}
	if err != nil {
		return fmt.Errorf("record the blobs to erase: %w", err)
	}
	return nil
}

// Forget handles the Forget RPC. It succeeds if this node holds nothing of the job.
func (t *Table) Forget(_ context.Context, c wire.Caller, q wire.ForgetRequest) (rep wire.ForgetReply, _ error) {
	if t.cfg.InUse(q.Job, nil) {
		return rep, wire.Refuse(wire.Unavailable, "forget: a task of the job is still running or undelivered")
	}
	t.mu.Lock()
	l, known := t.lists[q.Job]
	t.mu.Unlock()
	switch {
	case !known:
		return rep, nil
	case !l.Job.Value.HasGateway(c.ID):
		return rep, wire.Refuse(wire.Denied, "forget: the job belongs to another gateway")
	}
	rep.Outputs = l.Outputs[max(0, len(l.Outputs)-wire.MaxForgotten):]
	return rep, t.erase(l)
}

// erase deletes a job's blobs, worker and compiled module. It fails while a running task needs any of them.
func (t *Table) erase(l list) error {
	if t.cfg.InUse(l.Job.Ref(), l.Downloads) {
		return wire.Refuse(wire.Unavailable, "forget: a running task uses the job's data")
	}
	_, err := t.cfg.Blobs.Erase(slices.Concat(l.Downloads, l.Outputs)...)
	return errors.Join(err, t.cfg.EraseWorker(l.Job))
}

// Expire erases the jobs whose retention has ended, in case no Forget RPC came, and drops their lists.
func (t *Table) Expire(now record.Millis) {
	for _, l := range t.expired(now) {
		job := l.Job.Ref()
		err := t.erase(l)
		if err == nil && t.cfg.Dir != "" {
			err = os.Remove(t.path(job))
		}
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			t.mu.Lock()
			delete(t.lists, job)
			t.mu.Unlock()
		} else if !wire.Is(err, wire.Unavailable) {
			t.cfg.Log.Warn("cannot erase a job's data", "job", job.JobID(), "err", err)
		}
	}
}

// expired returns the blob lists of the jobs whose retention is over, even if they ran for as long as their terms
// allow.
func (t *Table) expired(now record.Millis) (due []list) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.lists {
		terms := l.Job.Value
		end := terms.Expires + record.Millis(terms.Limits.Wall) + terms.Retention
		if end.WholeHour() < now {
			due = append(due, l)
		}
	}
	return due
}
