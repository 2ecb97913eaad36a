package fleet

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/internal/attest"
	"idlemesh/mesh/wire"
)

const (
	// locateTries is the number of attempts to locate a provider for which jobs wait. A gateway in its region may not
	// have measured it before.
	locateTries = 3
	// The delay between attempts doubles from minLocateDelay to maxLocateDelay, in milliseconds.
	minLocateDelay = 2_000
	maxLocateDelay = 30 * 60_000
)

// hasLandmark reports whether a gateway could support a claim to the region.
func hasLandmark(m record.Mesh, region string) bool {
	return region != "" && m.HasRegions() && slices.ContainsFunc(m.Gateways, func(g record.Member) bool {
		return attest.SameArea(m.Region(g.Key.ID()), region)
	})
}

// locateIfDueLocked judges the regions that are due, from one exchange of samples among the gateways.
func (f *Service) locateIfDueLocked(now record.Millis) {
	m := f.env.Mesh()
	if f.locating || now < f.locateAt || !m.HasRegions() {
		return
	}
	due := map[record.NodeID]string{}
	for id, s := range f.subjects {
		if now >= s.locateAt && hasLandmark(m, s.region) {
			due[id] = s.region
		}
	}
	if f.locating = len(due) > 0; !f.locating {
		return
	}
	f.env.Work.Go(func(ctx context.Context) {
		samples := f.rtts.Gather(ctx, nil)
		var landmarks []attest.Landmark
		for _, id := range wire.IDs(m.Gateways) {
			landmarks = append(landmarks, attest.Landmark{ID: id, Region: m.Region(id), Samples: samples[id]})
		}
		for id, region := range due {
			if t, changed := f.locate(id, region, landmarks); changed {
				f.report(ctx, t)
			}
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		// The samples grow with the mesh, so a larger mesh exchanges them less often.
		f.locating, f.locateAt = false, f.env.Now()+record.Millis(len(f.subjects))*10
	})
}

// locate judges one region, and reports whether the ledger lacks the result.
func (f *Service) locate(id record.NodeID, region string, landmarks []attest.Landmark) (record.ClaimTest, bool) {
	status, known := attest.Locate(id, region, landmarks)
	t := record.ClaimTest{Node: id, Claim: record.ClaimRegion, Status: status, Region: region}
	now := f.env.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	last := f.badges.Test(id, 0, record.ClaimRegion)
	changed := known && (t != last.ClaimTest || !last.Valid(now+env.Day))
	if s := f.subjects[id]; s != nil && s.region == region {
		s.locateAt = now + min(record.Millis(minLocateDelay)<<min(s.locates, 20), maxLocateDelay)
		if s.locates++; changed { // Jobs keep waiting until the result is in the ledger.
			s.locates = min(s.locates, locateTries-1)
		}
		f.weighLocked(id, now)
	}
	return t, changed
}
