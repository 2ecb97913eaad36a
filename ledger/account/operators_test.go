package account_test

import (
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// appointing returns membership change n, which changes only the operators.
func appointing(m *memState, n uint32, operators ...record.PublicKey) record.Entry {
	next := m.mesh.NextMembership()
	next.N, next.Operators = n, operators
	return record.Entry{Kind: record.TypeMembership, Membership: &next}
}

func newOperatedTeam(t *testing.T) *memState {
	t.Helper()
	m := newTeam(t)
	m.mesh.Level = record.LevelOperators
	return m
}

func TestOperatorAppointsAndDismissesAnother(t *testing.T) {
	m := newOperatedTeam(t)
	second := invitation(0, 1)
	second.Invitation.Key = pub(third)
	runSteps(t, m,
		step{"a member invites", now, tenant, second, account.ErrAuthor},
		step{"a member appoints itself", now, tenant, approve(m, appointing(m, 1, pub(tenant)), tenant), account.ErrAuthor},
		step{"a stranger is appointed", now, mint, approve(m, appointing(m, 1, pub(stranger)), mint), account.ErrEntry},
		step{"the mint is appointed", now, mint, approve(m, appointing(m, 1, pub(mint)), mint), account.ErrEntry},
		step{"a member is appointed", now, mint, approve(m, appointing(m, 1, pub(tenant)), mint), nil},
		step{"the second operator invites", now, tenant, second, nil},
		step{"it resigns", now, tenant, approve(m, appointing(m, 2), tenant), nil},
		step{"it returns", now, tenant, approve(m, appointing(m, 3, pub(tenant)), tenant), account.ErrAuthor})
}

func TestOperatorChangesNoOtherMembers(t *testing.T) {
	m := newOperatedTeam(t)
	e := appointing(m, 1, pub(tenant))
	e.Membership.Mint = pub(provider)
	runSteps(t, m, step{"a new mint", now, mint, approve(m, e, mint), account.ErrAuthor})
}

func TestOperatorsNeedATeamAndItsLevel(t *testing.T) {
	old, market := newTeam(t), newOperatedTeam(t)
	market.mesh.Params.Team = false
	for _, m := range []*memState{old, market} {
		runSteps(t, m, step{"appoint", now, mint, approve(m, appointing(m, 1, pub(tenant)), keeper), account.ErrEntry})
	}
	m := newOperatedTeam(t)
	var many []record.PublicKey
	for i := range byte(record.MaxOperators + 1) {
		many = append(many, record.PublicKey{i + 1})
	}
	if err := appointing(m, 1, many...).Membership.Check(m.mesh); err == nil {
		t.Error("too many operators were accepted")
	}
}

func TestOnlyAnOperatorRestoresATeam(t *testing.T) {
	m := newOperatedTeam(t)
	runSteps(t, m, step{"appoint", now, mint, approve(m, appointing(m, 1, pub(tenant)), mint), nil})
	appointed := m.mesh.WithMembers(*appointing(m, 1, pub(tenant)).Membership, 0)
	restoring := func(operator record.PublicKey, edit func(*record.Membership)) record.Entry {
		c := appointed.Restoration(operator, record.Member{Key: pub(provider), Addr: "192.0.2.8:7117"})
		edit(&c)
		return record.Entry{Kind: record.TypeMembership, Membership: &c}
	}
	asItIs := func(*record.Membership) {}
	unmarked := func(c *record.Membership) { c.Restores = false }
	withFriend := func(c *record.Membership) { c.Operators = append(c.Operators, pub(provider)) }
	runSteps(t, m,
		step{"a member", now, provider, approve(m, restoring(pub(provider), asItIs), provider), account.ErrAuthor},
		step{"the keeper", now, keeper, approve(m, restoring(pub(tenant), asItIs), keeper), account.ErrAuthor},
		step{"for another operator", now, mint, approve(m, restoring(pub(tenant), asItIs), mint), account.ErrAuthor},
		step{"as a plain change", now, tenant, approve(m, restoring(pub(tenant), unmarked), tenant), account.ErrAuthor},
		step{"with a new operator", now, tenant, approve(m, restoring(pub(tenant), withFriend), tenant), account.ErrEntry},
		step{"the second operator", now, tenant, approve(m, restoring(pub(tenant), asItIs), tenant), nil},
		step{"the lost mint invites", now, mint, invitation(0, 1), account.ErrAuthor})
}

func TestRestoredTeamKeepsItsFounderAndAdoptsItsJobs(t *testing.T) {
	for level, keepsFounder := range map[record.Level]bool{record.LevelOperators: false, record.LevelRestoration: true} {
		m, job := newTeam(t), sign(tenant, freeTerms())
		m.mesh.Level = level
		appointed := m.mesh.WithMembers(*appointing(m, 1, pub(tenant)).Membership, 0)
		change := appointed.Restoration(pub(tenant), record.Member{Key: pub(provider)})
		restoring := record.Entry{Kind: record.TypeMembership, Membership: &change}
		runSteps(t, m,
			step{"submit", now, gateway, record.Entry{Kind: record.TypeJob, Job: &job}, nil},
			step{"appoint", now, mint, approve(m, appointing(m, 1, pub(tenant)), mint), nil},
			step{"restore", now, tenant, approve(m, restoring, tenant), nil},
			step{"a member adopts", now, tenant, adoption(job.Ref(), 1), account.ErrAuthor},
			step{"the new gateway adopts", now, provider, adoption(job.Ref(), 1), nil})
		if isMember, err := account.Admitted(m, id(mint)); err != nil || isMember != keepsFounder {
			t.Errorf("at level %d, the founder is a member: %v, %v", level, isMember, err)
		}
	}
}
