package claims

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// One key at a time may sell a device. Providers tell gateways their devices' UUIDs, and the ledger has only the
// hashes, so a node cannot claim another's device without having had it.

// These intervals between requests for a provider's UUIDs are in milliseconds.
const (
	identifyEvery = 10 * 60_000
	identifyRetry = 15_000 // applies after an error, and while another key sells one of the devices
)

// identifyIfDueLocked asks a provider in the background for its devices' UUIDs, and checks that they are unique. It
// does so every identifyEvery, or after identifyRetry if the request has failed or a device is a duplicate.
func (v *Tester) identifyIfDueLocked(p Provider, now record.Millis) {
	id, s := p.ID, v.subjects[p.ID]
	wait := record.Millis(identifyEvery)
	if slices.ContainsFunc(p.Devices, func(d Device) bool { return d.Evidence.Duplicate }) {
		wait = identifyRetry
	}
	if now < s.identified+wait {
		return
	}
	s.identified = now
	v.env.Work.Go(func(ctx context.Context) {
		uuids, err := v.identify(ctx, id)
		if err != nil {
			v.mu.Lock()
			s.identified = now - identifyEvery + identifyRetry
			v.mu.Unlock()
		}
		for i, uuid := range uuids {
			v.checkUnique(ctx, id, i, uuid)
		}
	})
}

// identify returns the hashes of the UUIDs of a provider's devices. A device without a UUID has the zero hash.
func (v *Tester) identify(ctx context.Context, id record.NodeID) (hashes []record.Ref, _ error) {
	ctx, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
	defer cancel()
	rep, err := wire.Call(ctx, v.env.Open, id, wire.Identify, wire.Ack{})
	if err != nil {
		return nil, err
	}
	hashes = make([]record.Ref, min(len(rep.UUIDs), record.MaxDevices))
	for i := range hashes {
		if rep.UUIDs[i] != "" {
			hashes[i] = record.HashUUID(rep.UUIDs[i])
		}
	}
	return hashes, nil
}

// checkUnique makes a provider the seller of a device, unless the current seller still has the device.
func (v *Tester) checkUnique(ctx context.Context, id record.NodeID, device int, uuid record.Ref) {
	known := v.providers.Uniqueness(id, device, uuid)
	last, seller := known.Last, known.Seller
	t := record.ClaimTest{Node: id, Device: uint8(device), Claim: record.ClaimUnique, Status: record.Consistent,
		UUID: uuid}
	switch {
	case uuid == record.Ref{}:
		t.Status = record.Claimed
		if last.UUID == uuid {
			return
		}
	case known.Contested:
		others, err := v.identify(ctx, seller)
		if err != nil && last.UUID == uuid {
			return // The seller may only be slow. If it has left, its advert will expire.
		}
		if slices.Contains(others, uuid) {
			t.Status = record.Refuted
		}
	}
	takesOver := t.Status == record.Consistent && seller != id
	if t != last.ClaimTest || takesOver || !last.Valid(v.env.Now()+env.Day) {
		v.report(ctx, t)
	}
}
