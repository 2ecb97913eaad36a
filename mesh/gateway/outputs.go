package gateway

import (
	"context"
	"errors"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
)

// A pendingFetch refers to a task's outputs, which its provider keeps for the job's retention period.
type pendingFetch struct {
	job      *job
	manifest record.Ref
	from     record.NodeID
	until    record.Millis
}

const maxManifest = 16 << 20 // bytes, sealed

// storeOutputs verifies a task's outputs against its receipt, protects them from eviction and lets the tenant
// download them. If the gateway's disk is full, the provider is still paid and the outputs are fetched later.
func (g *Gateway) storeOutputs(ctx context.Context, a *attempt, r record.Receipt, sealed []byte) error {
	if r.Outputs == (record.Ref{}) {
		return nil
	}
	d := pendingFetch{a.job, r.Outputs, a.provider(), (g.now() + a.terms.Retention).WholeHour()}
	if len(sealed) == 0 { // a large manifest is uploaded as a blob instead of inline
		if g.isForeign(a, r.Outputs) {
			return invalidReceipt("the manifest was not uploaded")
		}
		err := g.fetch(ctx, d.from, record.Blob{Ref: r.Outputs})
		if errors.Is(err, blob.ErrFull) {
			g.deferOutputs(d, err)
			return nil
		}
		if err == nil {
			sealed, err = g.cfg.Blobs.Bytes(r.Outputs, maxManifest)
		}
		if err != nil {
			return fmt.Errorf("manifest: %w", err)
		}
	}
	if blob.Sum(sealed) != r.Outputs {
		return invalidReceipt("the manifest does not match its hash")
	}
	var m record.Manifest
	if err := g.unseal(sealed, wire.SealManifest, &m); err != nil {
		return fmt.Errorf("manifest: %w", err)
	}
	size, errStore := g.outputSizes(ctx, d.from, m)
	ownSize := func(ref record.Ref) (int64, bool) {
		n, here := size(ref)
		return n, here && !g.isForeign(a, ref)
	}
	if err := a.checkManifest(m, ownSize); err != nil {
		return err
	}
	a.constrained = m.Trace != nil && m.Trace.Constrained
	a.tolerant = m.Trace != nil && m.Trace.Tolerant
	if errStore == nil {
		_, errStore = g.cfg.Blobs.PutAll(d.until, sealed)
	}
	if errStore == nil {
		errStore = g.cfg.Blobs.PinAll(d.until, append(refsOf(outputs(m)), r.Outputs)...)
	}
	g.grantOutputs(d, m)
	if errStore != nil {
		g.deferOutputs(d, errStore)
	}
	return nil
}

// outputSizes downloads any outputs that are not stored locally, and returns a function that looks up an output's
// size. If the disk is full, outputSizes sets *errFull, and the lookup falls back to the sizes claimed in the
// manifest.
func (g *Gateway) outputSizes(
	ctx context.Context, from record.NodeID, m record.Manifest,
) (size func(record.Ref) (int64, bool), errFull error) {
	claimed := map[record.Ref]int64{}
	for _, b := range outputs(m) {
		if _, here := g.cfg.Blobs.Size(b.Ref); here {
			continue
		}
		err := errFull
		if err == nil {
			err = g.fetch(ctx, from, b)
		}
		if errors.Is(err, blob.ErrFull) {
			errFull, claimed[b.Ref] = err, int64(b.Size)
		}
	}
	return func(ref record.Ref) (int64, bool) {
		if n, ok := claimed[ref]; ok {
			return n, true
		}
		return g.cfg.Blobs.Size(ref)
	}, errFull
}

// fetch downloads a blob from one node, unless it is stored here already.
func (g *Gateway) fetch(ctx context.Context, from record.NodeID, b record.Blob) error {
	if _, here := g.cfg.Blobs.Size(b.Ref); here {
		return nil
	}
	size := int64(b.Size)
	if size == 0 {
		size = -1
	}
	return g.cfg.Blobs.Fetch(ctx, b.Ref, size, nil, from)
}

// grantOutputs moves outputs from the provider's quota to the tenant's, and lets the tenant fetch them.
func (g *Gateway) grantOutputs(d pendingFetch, m record.Manifest) {
	if d.from != d.job.signed.By() {
		g.storage.uncount(d.from, outputs(m)...)
	}
	g.grantToTenant(d.job, d.until, d.manifest, outputs(m))
}

// restoreOutputs is called for a settlement that was read from the ledger. It lets the tenant download the task's
// outputs, unless their retention period is over, and copies those that are missing here.
func (g *Gateway) restoreOutputs(j *job, e entry) {
	r := e.Settle.Receipt
	d := pendingFetch{j, r.Value.Outputs, r.By(), (e.time + j.signed.Value.Retention).WholeHour()}
	if d.manifest == (record.Ref{}) || d.until < g.now() {
		return
	}
	if m, err := g.readManifest(d.manifest); err == nil && g.hasBlobs(outputs(m)) {
		g.grantOutputs(d, m)
		return
	}
	g.copyOutputsLater(d)
}

// deferOutputs leaves outputs that do not fit on this node's disk with their provider until there is space.
func (g *Gateway) deferOutputs(d pendingFetch, why error) {
	g.cfg.Log.Warn("cannot fetch outputs from the provider; will retry", "job", d.job.ref.JobID(),
		"node", d.from.Short(), "err", why)
	g.copyOutputsLater(d)
}

func (g *Gateway) copyOutputsLater(d pendingFetch) {
	g.copyLater(d.job, d.manifest, d.until, func(ctx context.Context) error { return g.copyOutputs(ctx, d) })
}

// copyOutputs fetches a task's outputs from the job's other gateways or from the task's provider.
func (g *Gateway) copyOutputs(ctx context.Context, d pendingFetch) error {
	holders := append(d.job.signed.Value.Gateways(), d.from)
	if err := g.copyBlob(ctx, holders, record.Blob{Ref: d.manifest}); err != nil {
		return err
	}
	m, err := g.readManifest(d.manifest)
	if err != nil {
		return err
	}
	g.claims.add(d.job.ref, d.until, append(refsOf(outputs(m)), d.manifest)...)
	if err := g.copyBlobs(ctx, holders, outputs(m)...); err != nil {
		return err
	}
	if err := g.cfg.Blobs.PinAll(d.until, append(refsOf(outputs(m)), d.manifest)...); err != nil {
		return err
	}
	g.grantOutputs(d, m)
	return nil
}

func (g *Gateway) readManifest(ref record.Ref) (m record.Manifest, err error) {
	err = g.unsealBlob(ref, maxManifest, wire.SealManifest, &m)
	return m, err
}

// outputs lists the non-empty blobs in a manifest.
func outputs(m record.Manifest) []record.Blob {
	var list []record.Blob
	for _, b := range []record.Blob{m.Stdout, m.Stderr, m.Log, m.Transcript} {
		if b.Size > 0 {
			list = append(list, b)
		}
	}
	if m.Trace != nil && m.Trace.Events.Size > 0 {
		list = append(list, m.Trace.Events)
	}
	for _, o := range m.Outputs {
		if o.Blob.Size > 0 {
			list = append(list, o.Blob)
		}
	}
	return list
}
