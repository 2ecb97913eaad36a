package provider

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/recompute"
	"idlemesh/mesh/provider/internal/telemetry"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// A partsHost lets the provider's parts reach its state. The methods are not the Provider's own, because they would be
// part of its public API.
type partsHost struct{ p *Provider }

// These methods implement executor.Host.

func (h partsHost) Lifetime() (context.Context, bool)         { return h.p.lifetime() }
func (h partsHost) Limits() policy.Limits                     { return h.p.limits() }
func (h partsHost) OccupiedSlots() uint32                     { return h.p.occupiedSlots() }
func (h partsHost) BusyTime(l *lease.Lease, ns uint64) uint64 { return h.p.busyTime(l, ns) }
func (h partsHost) IsExact(on record.DeviceSet) bool          { return h.p.isExact(on) }
func (h partsHost) SensorsOf(l *lease.Lease) telemetry.Totals { return h.p.sensorsOf(l) }
func (h partsHost) Versions(l *lease.Lease) string            { return h.p.versions(l) }
func (h partsHost) YieldChallenges(on record.DeviceSet)       { h.p.yieldChallenges(on) }
func (h partsHost) RunFailed(l *lease.Lease, err error) error { return h.p.runFailed(l, err) }

func (h partsHost) TestCompilers(ctx context.Context, l *lease.Lease) error {
	return h.p.testCompilersFor(ctx, l)
}

// These methods complete recompute.Host.

func (h partsHost) NoteEvidenceSlot(refusal error) { h.p.noteEvidenceSlot(refusal) }
func (h partsHost) WorkloadRules() *workload.Rules { return h.p.workloadRules() }

func (h partsHost) HoldSlot(
	ctx context.Context, q wire.RecomputeRequest, isOwed bool,
) (context.Context, recompute.Slot, error) {
	return h.p.holdForRecompute(ctx, q, isOwed)
}

// These methods implement advertiser.Source.

func (h partsHost) BeginRenewal(interval record.Millis) { h.p.beginRenewal(interval) }
func (h partsHost) Adverts(gateway record.NodeID) ([]record.Advert, bool) {
	return h.p.adverts(gateway)
}
func (h partsHost) Features() record.Features       { return h.p.features() }
func (h partsHost) ForgetAsk(gateway record.NodeID) { h.p.forgetAsk(gateway) }

func (h partsHost) ConfirmAdverts(gateway record.NodeID, all []record.Advert, maxPrice record.Amount) {
	h.p.confirmAdverts(gateway, all, maxPrice)
}
