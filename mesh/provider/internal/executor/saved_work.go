package executor

import (
	"context"
	"errors"
	"io"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// If this node crashes, the task resumes elsewhere from its last snapshot, but the node can no longer sign a receipt
// for the work up to there. This file therefore signs a receipt in advance with each snapshot.

// signSavedWork returns the interim receipt for a run up to a snapshot, after uploading its trace. It returns nil if
// the gateway would not settle such a receipt. A service never gets one, because its trace must hold every response.
func (r *run) signSavedWork(ctx context.Context, gateway record.NodeID, s record.Snapshot) (*wire.SavedWork, error) {
	if r.body.Service {
		return nil, nil
	}
	m, err := r.manifestAt(ctx, gateway, s)
	if err != nil || m.Trace == nil && r.l.Job.Value.Check != record.Unchecked {
		return nil, err
	}
	sealed, err := r.ex.sealManifest(r.l, m)
	if err != nil {
		return nil, err
	}
	v, now := r.l.Signed.Value, r.ex.env.Now()
	x := record.Receipt{Lease: r.l.Signed.Ref(), Ran: r.ex.host.Versions(r.l),
		Job: v.Job, Shard: v.Shard, Attempt: v.Attempt, Module: r.body.Module.Ref, Inputs: r.body.InputsRef(),
		Device: v.Bid.Value.Device, End: record.NodeLost, Usage: r.ownUsage(s), Before: r.before}
	x.Exit = x.ExitCode()
	x.Outputs = blob.Sum(sealed)
	x.Relaxed = m.Trace != nil && m.Trace.Tolerant
	x.Started, x.Phases.Run = r.l.Began, now-r.l.Began
	x.Issued = uint64(now / 1000)
	signed, err := record.Sign(r.ex.env.Key, x)
	if err != nil {
		return nil, err
	}
	return &wire.SavedWork{Receipt: signed, Manifest: sealed}, nil
}

// ownUsage returns the part of a snapshot's usage that earlier leases have not billed.
func (r *run) ownUsage(s record.Snapshot) record.Usage {
	u := s.Used
	if b := r.before; b != nil {
		u.Work -= min(u.Work, b.Work)
		u.Fuel -= min(u.Fuel, b.Fuel)
		u.FLOP -= min(u.FLOP, b.FLOP)
		u.Bytes -= min(u.Bytes, b.Bytes)
	}
	return u.WithRent(r.l.Signed.Value.Rent, u.Idle)
}

// manifestAt returns the manifest of a run that ends at a snapshot. It has no trace if none reaches the snapshot.
func (r *run) manifestAt(ctx context.Context, gateway record.NodeID, s record.Snapshot) (m record.Manifest, _ error) {
	files := taskspec.NewFiles(r.ex.env.Blobs)
	defer files.Close()
	at, err := files.Read(s.Blob)
	if err != nil {
		return m, err
	}
	state, events, err := snapshot.ReadStream(ctx, io.NewSectionReader(at, 0, int64(s.Blob.Size)), sandbox.Events)
	t := state.Trace
	if err != nil || t == nil || t.Cut {
		return m, err
	}
	isLater := func(x record.Snapshot) bool { return x.Used.Fuel >= s.Used.Fuel }
	r.mu.Lock()
	m.Snapshots = slices.DeleteFunc(slices.Clone(r.listed), isLater)
	r.mu.Unlock()
	m.Trace = cutAt(t)
	if len(events) <= maxInlineEvents {
		m.Trace.Inline = events
		return m, nil
	}
	m.Trace.Events, err = r.uploadEvents(ctx, gateway, events)
	return m, err
}

// cutAt converts the state of a trace at a snapshot to the record.Trace for a manifest, without the trace's events.
func cutAt(t *trace.State) *record.Trace {
	return &record.Trace{
		Steps: t.Steps, Calls: t.Calls, Chain: t.Chain, Cut: true, Tolerant: t.Tolerant, Constrained: t.Constrained,
	}
}

// uploadEvents gives a gateway the events of a trace as an encrypted blob.
func (r *run) uploadEvents(ctx context.Context, gateway record.NodeID, events []byte) (record.Blob, error) {
	store := r.ex.env.Blobs
	b, err := blob.PutEncrypted(store.PutBytes, events)
	if err != nil {
		return record.Blob{}, err
	}
	if gateway == r.ex.env.ID { // A gateway on this node shares the blob store, and retires the blob itself.
		return b, r.ex.erasures.AddOutput(r.l.Job, b.Ref)
	}
	defer store.Retire(b.Ref)
	return b, errors.Join(r.ex.erasures.AddOutput(r.l.Job, b.Ref), store.PushAll(ctx, []record.Ref{b.Ref}, gateway, nil))
}
