package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/durable"
	"idlemesh/mesh/wire"
)

const (
	publicationsDir = "models"
	// These constants limit the memory that publications take. Their blobs count towards the publisher's quota.
	maxPublications, maxPublicationsEach = 2048, 64
	maxPublicationSize                   = 192 << 10
	maxWarmListed                        = 16
	// A pin cannot be shortened, so published blobs are pinned for this long at a time, in ms. They leave the disk and
	// the quota at most this long after their publication is removed.
	publicationPin = 7 * day
)

// A publicationTable holds the published models, with a file for each.
type publicationTable struct {
	mu  sync.Mutex
	all map[record.Ref]record.Signed[wire.Publication] // by publicationID
}

func publicationID(publisher record.NodeID, name string) record.Ref {
	return blob.Sum(append(publisher[:], name...))
}

// publicationPath returns the file of a publication, or "" if the gateway keeps no files.
func (g *Gateway) publicationPath(id record.Ref) string {
	return g.cfg.path(filepath.Join(publicationsDir, id.String()))
}

// loadPublications reads the publications of an earlier run.
func (g *Gateway) loadPublications() {
	g.published.all = map[record.Ref]record.Signed[wire.Publication]{}
	dir := g.cfg.path(publicationsDir)
	files, _ := os.ReadDir(dir) // The directory does not exist before the first publication.
	for _, f := range files {
		raw, errRead := os.ReadFile(filepath.Join(dir, f.Name()))
		p, err := record.Open[wire.Publication](raw)
		if id := publicationID(p.By(), p.Value.Name); err == nil && id.String() == f.Name() {
			g.published.all[id] = p
		} else {
			g.cfg.Log.Warn("ignoring a damaged publication", "file", f.Name(), "err", cmp.Or(errRead, err))
		}
	}
}

// renewPublications keeps the published blobs, and drops the publications that have expired or lost a blob.
func (g *Gateway) renewPublications(context.Context) {
	t := &g.published
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, p := range t.all {
		var err error
		if p.Value.Expires() < g.now() || !g.hasBlobs(p.Value.Blobs) {
			g.cfg.Log.Info("dropping a publication that has expired or lost a blob", "model", p.Value.Name)
			err = g.dropPublicationLocked(id)
		} else {
			err = g.retainPublication(id, p)
		}
		if err != nil {
			g.cfg.Log.Warn("cannot renew or drop a publication", "model", p.Value.Name, "err", err)
		}
	}
}

// retainPublication lets every tenant use a publication's blobs, and keeps them when such a tenant erases its job.
func (g *Gateway) retainPublication(id record.Ref, p record.Signed[wire.Publication]) error {
	until, blobs := (g.now()/day+1)*day+publicationPin, p.Value.Blobs
	g.claims.add(id, until, refsOf(blobs)...)
	g.storage.count(p.By(), until, blobs...)
	g.storage.grant(record.NodeID{}, until, blobs...)
	return g.cfg.Blobs.PinAll(until, refsOf(blobs)...)
}

func (g *Gateway) dropPublicationLocked(id record.Ref) error {
	if err := os.Remove(g.publicationPath(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	delete(g.published.all, id)
	return nil
}

func (g *Gateway) publishModel(ctx context.Context, c wire.Caller, q wire.PublishRequest) (wire.Ack, error) {
	if err := g.awaitReady(ctx); err != nil {
		return wire.Ack{}, err
	}
	if err := g.checkPublication(c.ID, q.Model); err != nil {
		return wire.Ack{}, err
	}
	t, id, own := &g.published, publicationID(c.ID, q.Model.Value.Name), 0
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.all {
		if p.By() == c.ID {
			own++
		}
	}
	switch old, replaces := t.all[id]; {
	case old.Value.At > q.Model.Value.At:
		return wire.Ack{}, wire.Refuse(wire.Invalid, "publish: a newer version exists; check this machine's clock")
	case !replaces && (own >= maxPublicationsEach || len(t.all) >= maxPublications):
		return wire.Ack{}, &wire.Error{Code: wire.Funds, Next: "meshctl models unpublish NAME", Text: fmt.Sprintf(
			"publish: a gateway lists %d models for each key and %d in all", maxPublicationsEach, maxPublications)}
	}
	err := g.retainPublication(id, q.Model)
	if path := g.publicationPath(id); err == nil && path != "" {
		if err = os.MkdirAll(filepath.Dir(path), 0o700); err == nil {
			err = durable.WriteFile(path, q.Model.Raw())
		}
	}
	if err == nil {
		t.all[id] = q.Model
	}
	return wire.Ack{}, err
}

func (g *Gateway) checkPublication(caller record.NodeID, signed record.Signed[wire.Publication]) error {
	p, now := signed.Value, g.now()
	switch {
	case len(signed.Raw()) == 0 || signed.By() != caller:
		return wire.Refuse(wire.Denied, "publish: only the signer of a publication may send it")
	case len(signed.Raw()) > maxPublicationSize:
		return wire.Refuse(wire.Invalid, fmt.Sprintf("publish: the description exceeds %d KiB", maxPublicationSize>>10))
	case p.Name == "" || p.Licence == "" || max(len(p.Name), len(p.Licence)) > maxLabel:
		return wire.Refuse(wire.Invalid, fmt.Sprintf("publish: the name and the licence need 1 to %d bytes", maxLabel))
	case p.At > now+day || p.At < now-day:
		return wire.Refuse(wire.Invalid, "publish: the publication is not from today; check this machine's clock")
	case len(refsOf(p.Blobs)) == 0 || slices.ContainsFunc(p.Blobs, func(b record.Blob) bool { return !b.Public() }):
		return wire.Refuse(wire.Invalid, "publish: a model needs blobs, and all must be public")
	}
	if b := g.keyBan(caller); b != nil {
		return refuseBanned(b)
	}
	if !g.MayWrite(caller) {
		return &wire.Error{Code: wire.Funds, Text: "publish: the account has no credits", Next: "meshctl account show"}
	}
	if err := g.checkBlobs(caller, inputsOf(p), false); err != nil {
		return err
	}
	return g.checkFundedQuota(caller, p.Blobs)
}

func (g *Gateway) keyBan(key record.NodeID) *record.Ban {
	g.market.mu.Lock()
	defer g.market.mu.Unlock()
	return g.market.owners.KeyBan(key, g.now())
}

// inputsOf returns a job body that has a publication's blobs as its inputs.
func inputsOf(p wire.Publication) (body record.Body) {
	for _, b := range p.Blobs {
		body.Inputs = append(body.Inputs, record.Input{Blob: b})
	}
	return body
}

func (g *Gateway) unpublishModel(_ context.Context, c wire.Caller, q wire.UnpublishRequest) (wire.Ack, error) {
	t, id := &g.published, publicationID(c.ID, q.Name)
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.all[id]; !ok {
		return wire.Ack{}, wire.Refuse(wire.NotFound, "this key has published no such model")
	}
	return wire.Ack{}, g.dropPublicationLocked(id)
}

// listPublications leaves out the models of banned keys.
func (g *Gateway) listPublications(
	ctx context.Context, _ wire.Caller, _ wire.Ack, send func(wire.Listing) error,
) error {
	if err := g.awaitReady(ctx); err != nil {
		return err
	}
	g.published.mu.Lock()
	all := slices.Collect(maps.Values(g.published.all))
	g.published.mu.Unlock()
	for _, p := range all {
		if g.keyBan(p.By()) != nil {
			continue
		}
		if err := send(wire.Listing{Model: p, Warm: g.warmCopies(p.Value)}); err != nil {
			return err
		}
	}
	return nil
}

func (g *Gateway) warmCopies(p wire.Publication) (copies []wire.WarmCopy) {
	held := g.warm.held(inputsOf(p))
	g.market.mu.Lock()
	for id, n := range held {
		if o, ok := g.market.offers[id]; ok && o.Expires > g.now() {
			copies = append(copies, wire.WarmCopy{Node: id, Device: o.Device, Bytes: n})
		}
	}
	g.market.mu.Unlock()
	slices.SortFunc(copies, func(a, b wire.WarmCopy) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), bytes.Compare(a.Node[:], b.Node[:]))
	})
	return copies[:min(len(copies), maxWarmListed)]
}

func (g *Gateway) benchmarks(
	_ context.Context, _ wire.Caller, q wire.BenchmarksRequest,
) (r wire.BenchmarksReply, _ error) {
	g.market.mu.Lock()
	defer g.market.mu.Unlock()
	o := g.market.offers[q.Node]
	for _, a := range append([]record.Advert{o.Advert}, o.more...) {
		if a.Bench != nil {
			r.Devices = append(r.Devices, a.Bench.Value)
		}
	}
	return r, nil
}
