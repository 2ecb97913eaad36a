//go:build slow

package account_test

import (
	"crypto/ed25519"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// Each payout of a drawModel is 20, of which the fee is 2.
const modelPrice, modelEarnings, modelHoldback = 20, 13, 5

// A drawModel is a reference model of one provider's draws at LevelDelivery. It applies each entry to the rules too.
type drawModel struct {
	t     *testing.T
	rng   *rand.Rand
	m     *memState
	now   record.Millis
	sales []*modelSale
	taken map[string]int

	tenant, earned, held, bond int64
}

type modelSale struct {
	checkedJob
	at               record.Millis
	drawn, delivered bool
	result           record.CheckResult
}

func (s *modelSale) isOpen() bool { return s.drawn && s.result == 0 }

// Slow: It signs thousands of entries.
func TestDrawsMatchReferenceModel(t *testing.T) {
	taken := map[string]int{}
	for seed := range uint64(200) {
		p := &drawModel{t: t, rng: rand.New(rand.NewPCG(seed, 0)), m: newMemState(), now: now, taken: taken}
		p.m.mesh.Level, p.m.mesh.Params.Unbond = record.LevelDelivery, 0
		p.tenant, p.bond = 800, 200
		runSteps(t, p.m, step{"deposit", now, mint, deposit(1000, "x"), nil},
			step{"transfer", now, tenant, transfer(provider, 200, false), nil},
			step{"stake", now, provider, stake(200, false), nil})
		p.sell()
		operations := []func(){p.sell, p.deliver, p.deliver, p.check, p.check, p.check, p.unstake, p.wait}
		for i := range 80 {
			operations[p.rng.IntN(len(operations))]()
			p.compare()
			if t.Failed() {
				t.Fatalf("seed %d, operation %d", seed, i)
			}
		}
	}
	for _, what := range []string{"delivery", "verdict", "default verdict", "unstake"} {
		if taken[what] < 10 {
			t.Errorf("only %d entries were an accepted %s", taken[what], what)
		}
	}
}

func (p *drawModel) post(what string, by ed25519.PrivateKey, e record.Entry, want bool) bool {
	if err := p.m.post(by, p.now, e); want != (err == nil) {
		p.t.Errorf("%s: the model's accept = %v, but the rules returned %v", what, want, err)
	}
	if want {
		p.taken[what]++
	}
	return want
}

func (p *drawModel) pick() (*modelSale, ed25519.PrivateKey) {
	authors := []ed25519.PrivateKey{gateway, gateway, provider, tenant, stranger}
	return p.sales[p.rng.IntN(len(p.sales))], authors[p.rng.IntN(len(authors))]
}

func (p *drawModel) wait() { p.now += record.Millis(p.rng.IntN(20)) * day }

func (p *drawModel) sell() {
	terms := jobTerms()
	terms.Check, terms.Shards, terms.Expires = record.CheckSample, 1, p.now+1000
	terms.Nonce = fmt.Appendf(nil, "%16d", len(p.sales))
	job := jobEntry(terms, tenant)
	l, bid := leaseAndBid(job.Job.Ref())
	bid.Expires = p.now
	leased := lease(l, bid)
	s := &modelSale{checkedJob: checkedJob{p.m, l.Job, leased.Lease.Ref()}, at: p.now, drawn: p.rng.IntN(4) > 0}
	r, v := result(*leased.Lease)
	settled := settle(r, v, true)
	settled.Settle.Drawn = s.drawn
	for _, e := range []record.Entry{job, leased, settled} {
		p.post("sale", gateway, e, true)
	}
	p.sales = append(p.sales, s)
	p.tenant -= modelPrice
	p.held += modelHoldback
	if s.drawn {
		p.held += modelEarnings
	} else {
		p.earned += modelEarnings
	}
}

func (p *drawModel) deliver() {
	s, by := p.pick()
	share := p.rng.Uint32N(1_100_000)
	if p.post("delivery", by, s.delivery(share), by.Equal(gateway) && s.isOpen() && !s.delivered && share <= 1e6) {
		s.delivered = true
	}
}

func (p *drawModel) check() {
	s, by := p.pick()
	results := []record.CheckResult{record.CheckPassed, record.CheckSuspect, record.CheckSkipped, record.CheckFailed}
	result := results[p.rng.IntN(len(results))]
	what, want := "verdict", s.result == 0 && (result != record.CheckSkipped || !s.drawn || s.delivered)
	if !by.Equal(gateway) {
		isDefault := s.delivered && result == record.CheckSkipped || !s.delivered && result == record.CheckSuspect
		what, want = "default verdict", s.isOpen() && p.now > s.at+37*day && isDefault
	}
	if !p.post(what, by, s.check(result, nil), want) {
		return
	}
	s.result = result
	if result == record.CheckSuspect || result == record.CheckFailed {
		debt := int64(modelPrice)
		for _, from := range []*int64{&p.earned, &p.held, &p.bond} {
			*from -= takeUpTo(&debt, *from)
		}
		p.tenant += modelPrice
	} else if s.drawn {
		p.earned += takeUpTo(&p.held, modelEarnings)
	}
}

func (p *drawModel) unstake() {
	freezes := func(s *modelSale) bool { return s.isOpen() || s.result == record.CheckFailed }
	if p.post("unstake", provider, unstake(1), !slices.ContainsFunc(p.sales, freezes)) {
		p.bond--
	}
}

func (p *drawModel) compare() {
	var open account.OpenDraws
	for _, s := range p.sales {
		total := &open.Undelivered
		if s.delivered {
			total = &open.Delivered
		}
		if s.isOpen() {
			total.Count++
			total.Held += modelEarnings + modelHoldback
		}
	}
	p.m.wantOpenDraws(p.t, open)
	for a, want := range map[account.ID]int64{
		{Kind: account.Tenant, Owner: id(tenant)}:     p.tenant,
		{Kind: account.Provider, Owner: id(provider)}: p.earned,
		{Kind: account.Holdback, Owner: id(provider)}: p.held,
		{Kind: account.Stake, Owner: id(provider)}:    p.bond,
	} {
		if got := p.m.free(a.Kind, a.Owner); int64(got) != want {
			p.t.Errorf("the %v account has %d, the model has %d", a.Kind, got, want)
		}
	}
}
