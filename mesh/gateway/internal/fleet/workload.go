package fleet

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/wire"
)

// maxModules limits the number of module identities that a gateway remembers.
const maxModules = 1 << 16

// A moduleTable caches the identities of module blobs, because computing one decrypts and hashes the whole module.
type moduleTable struct {
	blobs Blobs

	mu  sync.Mutex
	all map[moduleBlob]workload.Module
}

// A moduleBlob includes the decryption key, because a tenant could submit one blob with several keys.
type moduleBlob struct {
	ref record.Ref
	key string
}

func (t *moduleTable) get(b moduleBlob) (workload.Module, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, ok := t.all[b]
	return m, ok
}

func (t *moduleTable) put(b moduleBlob, m workload.Module) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all == nil || len(t.all) >= maxModules {
		t.all = map[moduleBlob]workload.Module{}
	}
	t.all[b] = m
}

// identify returns the identity of a module that is stored here.
func (t *moduleTable) identify(b record.Blob) (workload.Module, error) {
	name := moduleBlob{b.Ref, string(b.Key)}
	if b.Size == 0 || !b.Public() && len(b.Key) != 32 {
		return workload.Identify(nil), nil // No provider can run such a module.
	}
	if m, ok := t.get(name); ok {
		return m, nil
	}
	wasm, err := t.blobs.Bytes(b.Ref, workload.MaxModule)
	if err == nil && !b.Public() {
		plain := blob.Decrypt(bytes.NewReader(wasm), [32]byte(b.Key))
		wasm, err = io.ReadAll(io.NewSectionReader(plain, 0, int64(len(wasm))))
	}
	if err != nil {
		return workload.Module{}, fmt.Errorf("read the module: %w", err)
	}
	m := workload.Identify(wasm)
	t.put(name, m)
	return m, nil
}

// screenedBids asks a provider for bids. If the provider's workload rules reject the job, it releases the bids and
// returns a Denied error, as if the provider had declined. No lease is written, so neither the provider's reliability
// nor the task's retries are affected.
func (f *Service) screenedBids(
	ctx context.Context, body record.Body, id record.NodeID, q wire.Solicitation,
) (wire.BidReply, error) {
	q.Screens = f.Features(id)&record.FeatureRent != 0
	rep, err := f.routes.requestBids(ctx, id, q)
	if err != nil || rep.Rules == nil {
		return rep, err
	}
	m, err := f.modules.identify(body.Module)
	if err == nil {
		if err = rep.Rules.AdmitJob(m, body); err == nil {
			return rep, nil
		}
		err = wire.Refuse(wire.Denied, err.Error())
	}
	var bids []record.Ref
	var on record.DeviceSet
	for _, b := range rep.Bids {
		bids, on = append(bids, b.Ref()), on|b.Value.Devices()
	}
	f.env.Work.Go(func(ctx context.Context) { f.releaseBids(ctx, id, bids, on) })
	return wire.BidReply{}, err
}
