package account_test

import (
	"crypto/ed25519"
	"strings"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func membershipEntry(c record.Membership) record.Entry {
	return record.Entry{Kind: record.TypeMembership, Membership: &c}
}

func membersOf(keys ...ed25519.PrivateKey) (list []record.Member) {
	for _, k := range keys {
		list = append(list, record.Member{Key: pub(k)})
	}
	return list
}

func TestMembershipChangeIsRejected(t *testing.T) {
	a, b, c, witness := newKey(61), newKey(62), newKey(63), newKey(64)
	type change = record.Membership
	for name, tc := range map[string]struct {
		edit func(*change)
		by   []ed25519.PrivateKey // nil means a quorum
		want error
	}{
		"no approvals":         {by: []ed25519.PrivateKey{}, want: account.ErrAuthor},
		"too few approvals":    {by: []ed25519.PrivateKey{a}, want: account.ErrAuthor},
		"one approval twice":   {by: []ed25519.PrivateKey{a, a}, want: account.ErrEntry},
		"approved by the mint": {by: []ed25519.PrivateKey{a, mint}, want: account.ErrAuthor},
		"approved by the new keeper": {
			func(x *change) { x.Keepers[2].Key = pub(stranger) }, []ed25519.PrivateKey{a, stranger}, account.ErrAuthor,
		},
		"number zero":        {edit: func(x *change) { x.N = 0 }, want: account.ErrDuplicate},
		"skipped number":     {edit: func(x *change) { x.N = 2 }, want: account.ErrEntry},
		"no gateway":         {edit: func(x *change) { x.Gateways = nil }, want: account.ErrEntry},
		"no keeper":          {edit: func(x *change) { x.Keepers = nil }, want: account.ErrEntry},
		"no mint":            {edit: func(x *change) { x.Mint = record.PublicKey{} }, want: account.ErrEntry},
		"minority quorum":    {edit: func(x *change) { x.Quorum = 1 }, want: account.ErrEntry},
		"unreachable quorum": {edit: func(x *change) { x.Quorum = 4 }, want: account.ErrEntry},
		"keeper twice":       {edit: func(x *change) { x.Keepers[2] = x.Keepers[0] }, want: account.ErrEntry},
		"keeper without key": {edit: func(x *change) { x.Keepers[2] = record.Member{} }, want: account.ErrEntry},
		"witness as keeper":  {edit: func(x *change) { x.Keepers[2].Key = pub(witness) }, want: account.ErrEntry},
		"escape in address":  {edit: func(x *change) { x.Gateways[0].Addr = "\x1b[2J" }, want: account.ErrEntry},
		"gateway twice": {
			edit: func(x *change) { x.Gateways = append(x.Gateways, x.Gateways[0]) }, want: account.ErrEntry,
		},
		"long region": {
			edit: func(x *change) { x.Gateways[0].Region = strings.Repeat("x", record.MaxRegion+1) },
			want: account.ErrEntry,
		},
		"too many gateways": {edit: func(x *change) {
			for i := range byte(record.MaxGateways) {
				x.Gateways = append(x.Gateways, record.Gateway{Key: record.PublicKey{1, i}})
			}
		}, want: account.ErrEntry},
		"too many keepers": {edit: func(x *change) {
			for x.Quorum = record.MaxKeepers; len(x.Keepers) <= record.MaxKeepers; {
				x.Keepers = append(x.Keepers, record.Member{Key: record.PublicKey{byte(len(x.Keepers))}})
			}
		}, want: account.ErrEntry},
		"valid": {},
	} {
		m := newMemState()
		m.mesh.Keepers, m.mesh.Quorum, m.mesh.Witnesses = membersOf(a, b, c), 2, membersOf(witness)
		m.mesh.Level = record.LevelFailover
		x := m.mesh.NextMembership()
		if tc.edit != nil {
			tc.edit(&x)
		}
		if tc.by == nil {
			tc.by = []ed25519.PrivateKey{a, b}
		}
		runSteps(t, m, step{name, now, stranger, approve(m, membershipEntry(x), tc.by...), tc.want})
	}
}

func TestRulesUseKeepersAndMintInForce(t *testing.T) {
	old, next, newMint := newKey(61), newKey(62), newKey(63)
	m := newMemState()
	m.mesh.Keepers, m.mesh.Quorum = membersOf(old), 1
	first := m.mesh.NextMembership()
	first.Keepers, first.Mint = membersOf(next), pub(newMint)
	second := m.mesh.WithMembers(first, 0).NextMembership()
	fork := &record.Evidence{Keeper: pub(old), Size: 1, B: record.HeadSign{Root: record.Ref{1}}}
	for _, h := range []*record.HeadSign{&fork.A, &fork.B} {
		h.Sign = ed25519.Sign(old, record.HeadText(fork.Mesh, fork.Size, h.Root))
	}
	runSteps(t, m,
		step{"before the upgrade", now, mint, approve(m, membershipEntry(first), old), account.ErrEntry},
		step{"upgrade", now, mint, upgradeTo(record.LevelFailover), nil},
		step{"change", now, mint, approve(m, membershipEntry(first), old), nil},
		step{"replay", now, mint, approve(m, membershipEntry(first), old), account.ErrDuplicate},
		step{"deposit by the old mint", now, mint, deposit(1, "a"), account.ErrAuthor},
		step{"deposit by the new mint", now, newMint, deposit(1, "a"), nil},
		step{"deposit approved by the old keeper", now, newMint, approve(m, deposit(1, "b"), old), account.ErrAuthor},
		step{"deposit approved by the new keeper", now, newMint, approve(m, deposit(1, "b"), next), nil},
		step{"change by the old keeper", now, mint, approve(m, membershipEntry(second), old), account.ErrAuthor},
		step{"change by the new keeper", now, mint, approve(m, membershipEntry(second), next), nil},
		step{"fork by the old keeper", now, mint, record.Entry{Kind: record.TypeEvidence, Evidence: fork}, nil},
	)
}

func TestRemovedGatewayLosesItsRights(t *testing.T) {
	m := funded(t)
	m.mesh.Keepers, m.mesh.Quorum, m.mesh.Level = membersOf(keeper), 1, record.LevelFailover
	add := m.mesh.NextMembership()
	add.Gateways = append(add.Gateways, record.Gateway{Key: pub(backup), Region: "eu"})
	remove := m.mesh.WithMembers(add, 0).NextMembership()
	remove.Gateways = remove.Gateways[1:]
	job := withStandbys(id(backup))
	ref := job.Job.Ref()
	begin := lease(leaseAndBid(ref))
	r, v := result(*begin.Lease)
	topUp := record.Entry{Kind: record.TypeTopUp, TopUp: &record.TopUp{Job: ref, Lease: begin.Lease.Ref(), Amount: 1}}
	runSteps(t, m,
		step{"standby that is not added yet", now, gateway, job, account.ErrEntry},
		step{"add", now, mint, approve(m, membershipEntry(add), keeper), nil},
		step{"job", now, gateway, job, nil},
		step{"lease", now, gateway, begin, nil},
		step{"remove", now, mint, approve(m, membershipEntry(remove), keeper), nil},
		step{"admit", now, gateway, jobEntry(jobTerms(), tenant), account.ErrEntry},
		step{"settle", now, gateway, settle(r, v, false), account.ErrAuthor},
		step{"cut", now, gateway, cutOf(begin.Lease.Ref()), account.ErrAuthor},
		step{"top up", now, gateway, topUp, account.ErrAuthor},
		step{"adoption by the standby", now, backup, adoption(ref, 1), nil},
		step{"adoption by the removed gateway", now, gateway, adoption(ref, 2), account.ErrAuthor},
		step{"cut by the standby", now, backup, cutOf(begin.Lease.Ref()), nil},
	)
}
