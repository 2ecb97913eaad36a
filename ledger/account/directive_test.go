package account_test

import (
	"crypto/ed25519"
	"strings"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func directive(action record.DirectiveAction, subject ed25519.PrivateKey, reason string) record.Entry {
	d := record.Directive{Action: action, Subject: id(subject), Reason: reason}
	return record.Entry{Kind: record.TypeDirective, Directive: &d}
}

func TestRemovedMemberCannotReturn(t *testing.T) {
	m, remove := newOperatedTeam(t), directive(record.RemoveMember, tenant, "has left")
	consent := sign(third, record.Owned{Owner: id(tenant)})
	runSteps(t, m,
		step{"the member has a node", now, tenant, record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: &consent}}, nil},
		step{"a member removes", now, provider, remove, account.ErrAuthor},
		step{"the operator removes", now, mint, remove, nil},
		step{"again", now, mint, remove, account.ErrDuplicate},
		step{"a job", now, gateway, jobEntry(freeTerms(), tenant), account.ErrAuthor},
		step{"a job by its node", now, gateway, jobEntry(freeTerms(), third), account.ErrAuthor},
		step{"a new account", now, tenant, register(tenant, recovery), account.ErrAuthor},
		step{"an appointment", now, mint, approve(m, appointing(m, 1, pub(tenant)), mint), account.ErrEntry})
	for _, key := range []ed25519.PrivateKey{tenant, third} {
		if isAdmitted, err := account.Admitted(m, id(key)); isAdmitted || err != nil {
			t.Errorf("Admitted = %v, %v after the removal", isAdmitted, err)
		}
	}
}

func TestInvalidDirectivesAreRejected(t *testing.T) {
	m := newOperatedTeam(t)
	withSlots := directive(record.DrainNode, provider, "x")
	withSlots.Directive.Slots = 1
	nobody := record.Entry{Kind: record.TypeDirective, Directive: &record.Directive{Action: record.ResumeNode}}
	banOperator := record.Entry{Kind: record.TypeBan, Ban: &record.Ban{N: 1, Key: id(mint), Reason: "x", Until: now + day}}
	for what, e := range map[string]record.Entry{
		"no reason":      directive(record.DrainNode, provider, ""),
		"two lines":      directive(record.DrainNode, provider, "a\nb"),
		"a long reason":  directive(record.ResumeNode, provider, strings.Repeat("x", 129)),
		"unknown action": directive(record.LimitSlots+1, provider, "x"),
		"slots":          withSlots,
		"no subject":     nobody,
		"an operator":    directive(record.RemoveMember, mint, "x"),
		"a keeper":       directive(record.RemoveMember, keeper, "x"),
		"a banned mint":  approve(m, banOperator, keeper),
	} {
		runSteps(t, m, step{what, now, mint, e, account.ErrEntry})
	}
	market, drain := newOperatedTeam(t), directive(record.DrainNode, provider, "x")
	market.mesh.Params.Team = false
	runSteps(t, market, step{"in a market", now, mint, drain, account.ErrAuthor})
	runSteps(t, newTeam(t), step{"at an earlier level", now, mint, drain, account.ErrEntry})
}

func TestLimitFollowsAMemberToItsNewAccount(t *testing.T) {
	limit := directive(record.LimitSlots, tenant, "")
	limit.Directive.Slots = 2
	var owners account.Owners
	owners.Apply(id(mint), now, limit)
	owners.Apply(id(tenant), now, register(tenant, recovery))
	if owners.Account(id(tenant)) == id(tenant) || owners.Restrictions(id(tenant)).Slots != 2 {
		t.Errorf("the registered member has %+v", owners.Restrictions(id(tenant)))
	}
}

func TestOperatorCancelsWithAReason(t *testing.T) {
	m, job := newOperatedTeam(t), jobEntry(freeTerms(), tenant)
	cancel := func(by ed25519.PrivateKey, reason string) record.Entry {
		return record.Entry{Kind: record.TypeCancel, Cancel: new(sign(by, record.Cancel{Job: job.Job.Ref(), Reason: reason}))}
	}
	runSteps(t, m, step{"job", now, gateway, job, nil},
		step{"a colleague", now, gateway, cancel(provider, "mine"), account.ErrAuthor},
		step{"the tenant as an operator", now, gateway, cancel(tenant, "mine"), account.ErrAuthor},
		step{"no reason", now, gateway, cancel(mint, ""), account.ErrAuthor},
		step{"two lines", now, gateway, cancel(mint, "a\nb"), account.ErrEntry},
		step{"the operator", now, gateway, cancel(mint, "forgotten"), nil})
}

func TestTeamsJobCannotLimitItsPreemptions(t *testing.T) {
	for level, want := range map[record.Level]error{record.LevelTeam: account.ErrEntry, record.LevelOperators: nil} {
		m, terms := newTeam(t), freeTerms()
		m.mesh.Level, terms.Preemptions = level, 0
		job := jobEntry(terms, tenant)
		l, bid := leaseAndBid(job.Job.Ref())
		l.Rate, l.Reserve = 0, 0
		leased := lease(l, bid)
		preempt := record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: leased.Lease.Ref(), Preempted: true}}
		runSteps(t, m, step{"job", now, gateway, job, nil}, step{"lease", now, gateway, leased, nil},
			step{"preempt", now, gateway, preempt, want})
	}
}
