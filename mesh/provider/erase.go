package provider

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/durable"
	"idlemesh/mesh/wire"
)

// An erasureList names the blobs that this node has stored for a job without retention. It never names a blob that was
// here before, so a tenant cannot delete other data by naming its hash as an input.
type erasureList struct {
	Job       record.Signed[record.Job] `cbor:"1,keyasint"`
	Downloads []record.Ref              `cbor:"2,keyasint,omitempty"`
	Outputs   []record.Ref              `cbor:"3,keyasint,omitempty"` // includes manifests and snapshots
}

// erasures holds the erasure lists by job. Each is also a file in erasureDir, so that it survives a restart. A list
// stays until the job's retention ends, because each of the job's gateways asks for its outputs.
type erasures struct {
	mu    sync.Mutex
	lists map[record.Ref]erasureList
}

const erasureDir = "erase"

func (p *Provider) erasurePath(job record.Ref) string {
	return filepath.Join(p.cfg.Dir, erasureDir, job.String())
}

func (p *Provider) loadErasures() error {
	p.erasures.lists = map[record.Ref]erasureList{}
	if p.cfg.Dir == "" {
		return nil
	}
	dir := filepath.Join(p.cfg.Dir, erasureDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	files, err := os.ReadDir(dir)
	for _, f := range files {
		var list erasureList
		b, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err == nil {
			err = record.Decode(b, &list)
		}
		if err != nil {
			p.cfg.Log.Warn("cannot read a list of blobs to erase", "file", f.Name(), "err", err)
		} else if list.Job.Ref().String() == f.Name() {
			p.erasures.lists[list.Job.Ref()] = list
		}
	}
	return err
}

// trackDownloads adds the blobs that a lease is about to download to its job's erasure list.
func (p *Provider) trackDownloads(l *lease, blobs []record.Blob) error {
	return p.updateErasures(l, func(list *erasureList) {
		for _, b := range blobs {
			if !p.cfg.Blobs.Has(b.Ref) && !slices.Contains(list.Downloads, b.Ref) {
				list.Downloads = append(list.Downloads, b.Ref)
			}
		}
	})
}

// trackOutput adds a blob that a lease has made to its job's erasure list.
func (p *Provider) trackOutput(l *lease, ref record.Ref) error {
	return p.updateErasures(l, func(list *erasureList) { list.Outputs = append(list.Outputs, ref) })
}

// updateErasures durably changes the erasure list of a lease's job. It does nothing for a job with retention.
func (p *Provider) updateErasures(l *lease, update func(*erasureList)) error {
	if !l.job.Value.NoRetention {
		return nil
	}
	e, job := &p.erasures, l.job.Ref()
	e.mu.Lock()
	defer e.mu.Unlock()
	list := e.lists[job]
	list.Job = l.job
	update(&list)
	if e.lists[job] = list; p.cfg.Dir == "" {
		return nil
	}
	b, err := record.Encode(list)
	if err == nil {
		err = durable.WriteFile(p.erasurePath(job), b)
	}
	if err != nil {
		return fmt.Errorf("record the blobs to erase: %w", err)
	}
	return nil
}

// workerName returns the name under which tasks share a worker and a cache of compiled modules. A job without retention
// has its own, so that both can be erased while the tenant's other jobs run.
func workerName(job record.Signed[record.Job]) string {
	if job.Value.NoRetention {
		return job.By().String() + "/" + job.Ref().String()
	}
	return job.By().String()
}

// forget handles the Forget RPC. It succeeds if this node holds nothing of the job.
func (p *Provider) forget(_ context.Context, c wire.Caller, q wire.ForgetRequest) (rep wire.ForgetReply, _ error) {
	if p.anyRunning(func(l *lease) bool { return l.signed.Value.Job == q.Job }) {
		return rep, wire.Refuse(wire.Unavailable, "forget: a task of the job is still running")
	}
	p.erasures.mu.Lock()
	list, known := p.erasures.lists[q.Job]
	p.erasures.mu.Unlock()
	switch {
	case !known:
		return rep, nil
	case !list.Job.Value.HasGateway(c.ID):
		return rep, wire.Refuse(wire.Denied, "forget: the job belongs to another gateway")
	}
	rep.Outputs = list.Outputs[max(0, len(list.Outputs)-wire.MaxForgotten):]
	return rep, p.erase(list)
}

// erase deletes a job's blobs, worker and compiled module. It fails while a running lease needs any of them.
func (p *Provider) erase(list erasureList) error {
	needs := func(l *lease) bool {
		inputs := l.inputs.Load()
		return l.signed.Value.Job == list.Job.Ref() || inputs != nil &&
			slices.ContainsFunc(list.Downloads, func(ref record.Ref) bool { return (*inputs)[ref] > 0 })
	}
	if p.anyRunning(needs) {
		return wire.Refuse(wire.Unavailable, "forget: a running task uses the job's data")
	}
	_, err := p.cfg.Blobs.Erase(slices.Concat(list.Downloads, list.Outputs)...)
	return errors.Join(err, p.cfg.Pool.Erase(workerName(list.Job)))
}

func (p *Provider) anyRunning(matches func(*lease) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.leases.all {
		if !l.ended() && matches(l) {
			return true
		}
	}
	return false
}

// eraseExpired erases the jobs whose retention has ended, in case no Forget RPC came, and drops their lists.
func (p *Provider) eraseExpired() {
	e := &p.erasures
	var due []erasureList
	e.mu.Lock()
	for _, list := range e.lists {
		if t := list.Job.Value; (t.Expires + record.Millis(t.Limits.Wall) + t.Retention).WholeHour() < p.now() {
			due = append(due, list)
		}
	}
	e.mu.Unlock()
	for _, list := range due {
		job, err := list.Job.Ref(), p.erase(list)
		if err == nil && p.cfg.Dir != "" {
			err = os.Remove(p.erasurePath(job))
		}
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			e.mu.Lock()
			delete(e.lists, job)
			e.mu.Unlock()
		} else if !wire.Is(err, wire.Unavailable) {
			p.cfg.Log.Warn("cannot erase a job's data", "job", job.JobID(), "err", err)
		}
	}
}
