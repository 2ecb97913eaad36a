package account_test

import (
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func TestSeveralGPUsNeedLevelDevices(t *testing.T) {
	gpus := func(n uint32) record.Entry {
		j := jobTerms()
		j.Needs.GPUs = n
		return jobEntry(j, tenant)
	}
	runSteps(t, funded(t), step{"before the upgrade", now, gateway, gpus(2), account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelDevices), nil},
		step{"too many", now, gateway, gpus(record.MaxDevices + 1), account.ErrEntry},
		step{"two", now, gateway, gpus(2), nil})
}

func TestProviderFeaturesNeedLevelCommerce(t *testing.T) {
	j := jobTerms()
	j.Needs.Features = record.FeaturePackedKV
	runSteps(t, funded(t), step{"before the upgrade", now, gateway, jobEntry(j, tenant), account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelCommerce), nil},
		step{"after it", now, gateway, jobEntry(j, tenant), nil})
}

func TestClassNeedsLevelBilling(t *testing.T) {
	job := func(c record.Class) record.Entry {
		j := jobTerms()
		j.Needs.Class = c
		return jobEntry(j, tenant)
	}
	runSteps(t, funded(t), step{"upgrade to level 5", now, mint, upgradeTo(record.LevelCommerce), nil},
		step{"at level 5", now, gateway, job(record.MemoryBound), account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelBilling), nil},
		step{"an unknown class", now, gateway, job(record.ComputeBound + 1), account.ErrEntry},
		step{"at level 6", now, gateway, job(record.MemoryBound), nil})
}

func upgradeTo(level record.Level) record.Entry {
	return record.Entry{Kind: record.TypeUpgrade, Upgrade: &record.Upgrade{Level: level}}
}

func withStandbys(ids ...record.NodeID) record.Entry {
	terms := jobTerms()
	terms.Standbys = ids
	return jobEntry(terms, tenant)
}

func TestUpgradeGatesStandbys(t *testing.T) {
	m := funded(t)
	m.mesh.Gateways = append(m.mesh.Gateways, record.Member{Key: pub(backup)})
	runSteps(t, m,
		step{"standbys before the upgrade", now, gateway, withStandbys(id(backup)), account.ErrEntry},
		step{"upgrade by a gateway", now, gateway, upgradeTo(record.LevelFailover), account.ErrAuthor},
		step{"upgrade to an unknown level", now, mint, upgradeTo(record.LatestLevel + 1), record.ErrNewer},
		step{"upgrade", now, mint, upgradeTo(record.LevelFailover), nil},
		step{"second upgrade", now, mint, upgradeTo(record.LevelFailover), account.ErrDuplicate},
		step{"downgrade", now, mint, upgradeTo(record.LevelBase), account.ErrDuplicate},
		step{"a standby that is no gateway", now, gateway, withStandbys(id(stranger)), account.ErrEntry},
		step{"the delegate as standby", now, gateway, withStandbys(id(gateway)), account.ErrEntry},
		step{"one standby twice", now, gateway, withStandbys(id(backup), id(backup)), account.ErrEntry},
		step{"standbys after the upgrade", now, gateway, withStandbys(id(backup)), nil},
	)
}

// After a standby adopts a job, it can settle the running lease and the previous gateway cannot.
func TestStandbySettlesRunningLease(t *testing.T) {
	m := funded(t)
	m.mesh.Gateways, m.mesh.Level = append(m.mesh.Gateways, record.Member{Key: pub(backup)}), record.LevelFailover
	job := withStandbys(id(backup))
	begin := lease(leaseAndBid(job.Job.Ref()))
	r, v := result(*begin.Lease)
	byOld := settle(r, v, false)
	byNew := record.Entry{Kind: record.TypeSettle, Settle: &record.Settle{
		Receipt: byOld.Settle.Receipt, Voucher: sign(backup, byOld.Settle.Voucher.Value),
	}}
	runSteps(t, m,
		step{"job", now, gateway, job, nil},
		step{"lease", now, gateway, begin, nil},
		step{"settled before the adoption", now, backup, byNew, account.ErrAuthor},
		step{"adopt", now, backup, adoption(job.Job.Ref(), 1), nil},
		step{"settled by the previous gateway", now, gateway, byOld, account.ErrAuthor},
		step{"cut by the previous gateway", now, gateway, cutOf(begin.Lease.Ref()), account.ErrAuthor},
		step{"settled by the standby", now, backup, byNew, nil},
		step{"settled again", now, backup, byNew, account.ErrDuplicate},
	)
	if paid := m.job[job.Job.Ref()].Paid; paid != 20 {
		t.Errorf("the job paid %v, want 20 µcredits", paid)
	}
}

// A tenant needs no gateway to recover its escrow, but it cannot avoid paying a posted voucher.
func TestTenantRecoversEscrow(t *testing.T) {
	m, l := leased(t)
	job, before := l.Value.Job, m.free(account.Tenant, id(tenant))
	cancel := sign(tenant, record.Cancel{Job: job})
	closing := record.Entry{Kind: record.TypeClose, Close: &record.Close{Job: job, Why: record.ByTenant}}
	voucher := voucherEntry(gateway, record.Voucher{Lease: l.Ref(), N: 1, Amount: 10, Work: 144e6})
	later := now + account.CancelGrace
	runSteps(t, m,
		step{"upgrade", now, mint, upgradeTo(record.LevelFailover), nil},
		step{"cut without a cancellation", now, tenant, cutOf(l.Ref()), account.ErrAuthor},
		step{"cancel", now, tenant, record.Entry{Kind: record.TypeCancel, Cancel: &cancel}, nil},
		step{"cut too early", later - 1, tenant, cutOf(l.Ref()), account.ErrAuthor},
		step{"voucher", later - 1, provider, voucher, nil},
		step{"cut by a stranger", later, stranger, cutOf(l.Ref()), account.ErrAuthor},
		step{"cut", later, tenant, cutOf(l.Ref()), nil},
		step{"close", later, tenant, closing, nil},
	)
	if refund := m.free(account.Tenant, id(tenant)) - before; refund != 90 {
		t.Errorf("the tenant got back %v of 100 µcredits, want 90", refund)
	}
}

func TestUpgradeGatesNoRetention(t *testing.T) {
	terms := jobTerms()
	terms.NoRetention = true
	audited := terms
	audited.Audit = record.AuditAny
	runSteps(t, funded(t),
		step{"before the upgrade", now, gateway, jobEntry(terms, tenant), account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelFailover), nil},
		step{"audited by the keepers", now, gateway, jobEntry(audited, tenant), account.ErrEntry},
		step{"after the upgrade", now, gateway, jobEntry(terms, tenant), nil},
	)
}

func TestRelaxedReceiptNeedsLevelDevices(t *testing.T) {
	m, l := leased(t)
	r, v := result(l)
	r.Relaxed = true
	runSteps(t, m, step{"before the upgrade", now, gateway, settle(r, v, false), account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelDevices), nil},
		step{"after it", now, gateway, settle(r, v, false), nil})
}
