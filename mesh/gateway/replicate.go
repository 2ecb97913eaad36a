package gateway

import (
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
)

// copyBlobs downloads the blobs that are not stored locally, each from the first holder that has it.
func (g *Gateway) copyBlobs(ctx context.Context, holders []record.NodeID, list ...record.Blob) error {
	for _, b := range list {
		if b.Size > 0 {
			if err := g.copyBlob(ctx, holders, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyBlob downloads one blob. A size of zero means that the size is unknown.
func (g *Gateway) copyBlob(ctx context.Context, holders []record.NodeID, b record.Blob) error {
	if _, here := g.cfg.Blobs.Size(b.Ref); here {
		return nil
	}
	err := error(wire.Refuse(wire.Unavailable, "no node that holds the data is reachable"))
	for _, id := range g.picker.Order(holders) {
		if id == g.log.self || g.picker.Down(id) && g.peers.isDown(id) {
			continue
		}
		err = g.picker.Call(ctx, id, func(ctx context.Context, id record.NodeID) error { return g.fetch(ctx, id, b) })
		if err == nil || errors.Is(err, blob.ErrFull) {
			break
		}
	}
	return err
}

// hasBlobs reports whether all of the blobs are stored locally.
func (g *Gateway) hasBlobs(list []record.Blob) bool {
	for _, ref := range refsOf(list) {
		if _, here := g.cfg.Blobs.Size(ref); !here {
			return false
		}
	}
	return true
}

// hasInputsLocked reports whether this gateway has everything that an open job's tasks need.
func (g *Gateway) hasInputsLocked(j *job) bool {
	return j.body.Module.Ref != (record.Ref{}) && g.hasBlobs(j.body.Blobs())
}

// restoreDataLocked loads or copies the data that an entry names, if that data belongs on this gateway.
func (g *Gateway) restoreDataLocked(j *job, e entry) {
	terms := j.signed.Value
	holder := terms.HasGateway(g.log.self)
	switch {
	case e.Job != nil && holder && !e.own:
		g.restoreInputsLocked(j)
	// Outputs belong here if this gateway verified the receipt before a restart, or if one of the job's other gateways
	// did.
	case e.Settle != nil && !e.own && (e.by == g.log.self || holder && terms.Replicated() && terms.HasGateway(e.by)):
		g.restoreOutputs(j, e)
	case e.Close != nil && holder && terms.HasGateway(e.by):
		g.restoreCauseLocked(j, e)
	}
}

// restoreInputsLocked is called for a Job entry that names this gateway and was read from the ledger. It loads the
// job's body, and copies whatever is missing from the job's other gateways.
func (g *Gateway) restoreInputsLocked(j *job) {
	until := retainUntil(j.signed.Value)
	if g.loadBodyLocked(j) == nil && g.hasInputsLocked(j) || !j.signed.Value.Replicated() {
		return
	}
	g.copyLater(j, j.ref, until, func(ctx context.Context) error { return g.copyInputs(ctx, j) })
}

// copyInputs fetches a job's body and inputs from its other gateways.
func (g *Gateway) copyInputs(ctx context.Context, j *job) error {
	terms := j.signed.Value
	g.claims.add(j.ref, retainUntil(terms), terms.Body) // An erasure must also find a copy that was interrupted.
	if err := g.copyBlob(ctx, terms.Gateways(), record.Blob{Ref: terms.Body}); err != nil {
		return err
	}
	body, err := g.readBody(j)
	if err != nil {
		return err
	}
	if err := g.storage.checkQuota(j.signed.By(), body.Blobs(), g.cfg.Quota); err != nil {
		return err
	}
	g.claims.add(j.ref, retainUntil(terms), refsOf(body.Blobs())...)
	if err := g.copyBlobs(ctx, terms.Gateways(), body.Blobs()...); err != nil {
		return err
	}
	sealed, err := g.cfg.Blobs.Bytes(terms.Body, maxBody)
	if err != nil {
		return err
	}
	return g.keepInputs(j, sealed, body)
}

// keepInputs stores the body of a job that is already in the ledger, and pins the job's inputs.
func (g *Gateway) keepInputs(j *job, sealed []byte, body record.Body) error {
	if err := g.storage.checkBodyOwner(j.signed); err != nil {
		return err
	}
	if err := g.storeJob(j.signed.Value, sealed, body); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	g.setBodyLocked(j, body)
	return nil
}
