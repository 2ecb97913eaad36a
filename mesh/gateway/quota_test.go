package gateway

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Each account has its own storage quota, which limits both uploads and jobs.
func TestQuota(t *testing.T) {
	c := newTestMesh(t)
	g, me, other := c.gateway, c.tenant.ID(), record.NodeID{7}
	g.cfg.Quota = 1000
	ref := func(n byte) record.Ref { return record.Ref{n, 99} }
	for _, x := range []struct {
		who  record.NodeID
		ref  byte
		size int64
		may  bool
	}{
		// A repeated blob counts against the quota only once.
		{me, 1, 1001, false}, {me, 1, 1 << 62, false}, {me, 1, 600, true}, {me, 1, 600, true},
		{me, 2, 401, false}, {other, 2, 1000, true}, {me, 2, 400, true}, {me, 3, 1, false}, {me, 4, 0, true},
	} {
		if g.MayStore(x.who, ref(x.ref), x.size) != x.may {
			t.Errorf("%s sends %d bytes: want %v", x.who.Short(), x.size, x.may)
		}
	}
	q := c.request(0) // references a 6-byte module
	if _, err := c.submit(q); !wire.Is(err, wire.Funds) {
		t.Errorf("job over quota: got %v, want a Funds error", err)
	}
	if b := c.earned(me); b != 5*record.Credit {
		t.Errorf("the refused job has cost %v", 5*record.Credit-b)
	}
	g.sweep(g.now() + uploadTTL + 1000)
	if len(g.storage.quotas) != 0 {
		t.Errorf("%d quotas remain after their blobs expired", len(g.storage.quotas))
	}
	if _, err := c.submit(q); err != nil {
		t.Errorf("an hour later: %v", err)
	}
	if s := g.storage.quotas[me]; s == nil || s.bytes != int64(module.Size) {
		t.Errorf("its job's module is not counted: %+v", s)
	}
}

// A provider may exceed its own storage quota to upload the outputs of its tasks. After settlement, those outputs
// count against the tenant's quota.
func TestOutputsMoveToTenantQuota(t *testing.T) {
	c := newTestMesh(t)
	key, terms := newKey(t), c.request(0).Job.Value
	terms.Limits.Output = 5000
	g, v, me, j := c.gateway, key.ID(), c.tenant.ID(), newJob(sign(t, c.tenant, terms), 0)
	lease := sign(t, key, record.Lease{Bid: sign(t, key, record.Bid{})})
	g.cfg.Quota = 1000
	g.jobs.assign(j, supervising, 0)
	g.jobs.beginLease(j, entry{Entry: record.Entry{Lease: &lease}})
	out := record.Blob{Ref: record.Ref{2}, Size: outputOverhead + 5500}
	if !g.MayStore(v, out.Ref, int64(out.Size)) || g.MayStore(v, record.Ref{3}, 501) {
		t.Error("the provider's extra allowance does not match its lease's output limit")
	}
	g.grantOutputs(pendingFetch{job: j, from: v, until: g.now() + day}, record.Manifest{Stdout: out})
	a, b := g.storage.quotas[v].bytes, g.storage.quotas[me].bytes
	if a != 0 || b != outputOverhead+5500 {
		t.Errorf("the provider has %d bytes, the tenant %d", a, b)
	}
	if g.MayStore(me, record.Ref{4}, 1) {
		t.Error("a tenant whose outputs fill its quota can still upload")
	}
}

// A blob that a job declares as empty is not pinned.
func TestEmptyBlobsAreNotPinned(t *testing.T) {
	big := record.Blob{Ref: record.Ref{1}, Size: 0}
	if refs := refsOf([]record.Blob{big, module}); len(refs) != 1 || refs[0] != module.Ref {
		t.Errorf("pins %v", refs)
	}
}
