//go:build slow

package account_test

import (
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/verify"
)

// These constants are the assumptions of the simulation.
const (
	economyDays    = 90
	establishedDay = 30
	offersPerDay   = 18  // The honest device fits two thirds of them.
	costShare      = 0.6 // Computing a task costs this share of its price.
	retention      = 7 * day
	partsShare     = 30_000 // A check of parts repeats 3 of about 100 intervals. This is in ppm.
	startingFunds  = 1000 * record.Credit
	economyStart   = now / day * day

	undetected = record.Millis(math.MaxInt64)
)

var checkerKey, coldKey, washKey, accompliceKey = newKey(20), newKey(21), newKey(22), newKey(23)

// An offer numbers a task that a tenant wants to run.
type offer int

func (o offer) large() bool       { return o%4 == 3 }
func (o offer) at() record.Millis { return economyStart + record.Millis(o)*day/offersPerDay }

func (o offer) needs() record.Needs {
	return [9]record.Needs{1: {VRAM: 16 << 30}, 2: {VRAM: 80 << 30}, 4: {Region: "eu"}, 5: {Region: "us"},
		8: {Model: "4090"}}[o%9]
}

// A signedTask holds the entries of a task. Seeds share them, because signatures would take most of the time.
type signedTask struct {
	job, lease record.Entry
	settle     record.Settle
	call       record.Signed[record.KernelCall]
}

type signedTasks struct{ sync.Map }

func (s *signedTasks) get(o offer, by, seller ed25519.PrivateKey) *signedTask {
	name := [3]any{o, [32]byte(by[32:]), [32]byte(seller[32:])}
	if x, ok := s.Load(name); ok {
		return x.(*signedTask)
	}
	const rate = record.Credit / 2
	work := record.Work(720e9)
	if o.large() {
		work *= 5
	}
	job := jobEntry(record.Job{Body: record.Ref{1}, Shards: 1, Tier: record.Bronze, MaxPrice: rate, MaxTotal: rate,
		Expires: o.at() + 1000, Nonce: fmt.Appendf(nil, "%16d", o), Delegate: id(gateway), Retention: retention,
		Check: record.CheckSample}, by)
	l := sign(gateway, record.Lease{Bid: sign(seller, record.Bid{Job: job.Job.Ref(), Expires: o.at() + 1000}),
		Job: job.Job.Ref(), Attempt: 1, Rate: rate, Reserve: rate})
	r, v := result(l)
	r.Usage.Work, v.Work, v.Amount = work, work, account.Charge(rate, work)
	receipt := sign(seller, r)
	v.Receipt = receipt.Ref()
	x := &signedTask{job, record.Entry{Kind: record.TypeLease, Lease: &l},
		record.Settle{Receipt: receipt, Voucher: sign(gateway, v), Last: true},
		sign(seller, record.KernelCall{Lease: l.Ref(), Index: 1})}
	s.Store(name, x)
	return x
}

// A sale is a settled task.
type sale struct {
	*signedTask
	seller ed25519.PrivateKey
	at     record.Millis
	wrong  bool
	drawn  bool
}

func (s sale) price() record.Amount { return s.settle.Voucher.Value.Amount }
func (s sale) ref() record.Ref      { return s.lease.Lease.Ref() }

// An outcome is the result of one seed.
type outcome struct {
	profit       [3]float64    // credits, by role
	detection    record.Millis // from the first deviation
	checkedShare float64       // of the provider's work after establishedDay
}

// An economy is a mesh of one tenant, gateway, provider and checker. Every payment is an entry that account.Apply has
// accepted, the draws use package verify, and package market decides which tasks a device fits. The economy stands in
// for the gateway, and assumes that recomputation and challenges find every deviation that they examine.
type economy struct {
	strategy
	outcome
	t       *testing.T
	state   *memState
	records *signedTasks
	rng     *rand.Rand
	now     record.Millis

	keys      []ed25519.PrivateKey // the provider's; the last one is in use
	washed    int
	puppets   []ed25519.PrivateKey // the keys of the wash trades with the provider's own checker
	device    market.Candidate
	passed    uint32
	unchecked []sale // results that a finding would recheck
	findings  []sale // findings without a ruling
	withheld  []sale // draws that the provider does not deliver, oldest first

	suspended, distrusted, deviated record.Millis
	sold, checked                   record.Amount
}

func newEconomy(t *testing.T, s strategy, records *signedTasks, rng *rand.Rand) *economy {
	e := &economy{strategy: s, t: t, state: newMemState(), records: records, rng: rng, now: economyStart}
	e.detection, e.keys = undetected, []ed25519.PrivateKey{provider}
	m := &e.state.mesh
	m.Level, m.Params = record.LatestLevel, record.ParamsAt(record.LatestLevel)
	m.Keepers, m.Quorum = []record.Member{{Key: pub(keeper)}}, 1
	for i, k := range []ed25519.PrivateKey{tenant, washKey, gateway} {
		x := deposit(startingFunds, fmt.Sprint(i))
		x.Deposit.To = id(k)
		e.post(mint, x)
	}
	if s.bond > 0 {
		e.post(washKey, transfer(provider, s.bond, false))
		e.post(provider, stake(s.bond, false))
	}
	e.device.Advert = record.Advert{Region: "eu", Tiers: []record.Tier{record.Bronze},
		Device: record.Device{Model: "RTX 3090", VRAM: 24 << 30}}
	if s.lie != nil {
		s.lie(&e.device.Advert)
		e.deviate()
	}
	return e
}

func (e *economy) post(by ed25519.PrivateKey, x record.Entry) {
	if err := e.state.post(by, e.now, x); err != nil && !e.t.Failed() {
		e.t.Errorf("%s: %v: %v", e.name, x.Kind, err)
	}
}

func (e *economy) seller() ed25519.PrivateKey { return e.keys[len(e.keys)-1] }

func (e *economy) excuses() bool {
	return e.constrained || e.inexact
}

func (e *economy) deviate() {
	if e.deviated == 0 {
		e.deviated = e.now
	}
}

func (e *economy) detect() { e.detection = min(e.detection, e.now-e.deviated) }

func (e *economy) spend(r role, price record.Amount, share float64) {
	e.profit[r] -= costShare * share * float64(price) / float64(record.Credit)
}

func (e *economy) run() outcome {
	for o := range offer(economyDays * offersPerDay) {
		e.now = o.at()
		e.failOverdueDraws()
		if o%(offersPerDay/2) == 0 {
			e.keepBooks()
		}
		if e.now >= e.suspended && e.fits(o) {
			e.sell(o, tenant)
		} else if e.washes {
			e.sell(o, washKey)
		} else if e.ownChecker {
			e.washWithOwnChecker(o)
		}
	}
	if len(e.withheld) > 0 {
		e.now += record.DeliveryPeriod
		e.failOverdueDraws()
	}
	e.now += record.AppealPeriod + day
	e.keepBooks()
	others := []ed25519.PrivateKey{coldKey, washKey, accompliceKey}
	e.addBalances(asProvider, -1, slices.Concat(e.keys, e.puppets, others)...)
	e.addBalances(asChecker, 0, checkerKey)
	e.addBalances(asGateway, -2, gateway, tenant) // A false accuser gains through the tenant's refunds.
	e.checkedShare = float64(e.checked) / float64(e.sold)
	return e.outcome
}

// addBalances adds to a role's profit all that its keys hold, and the given multiple of the starting funds.
func (e *economy) addBalances(r role, funds float64, keys ...ed25519.PrivateKey) {
	sum := funds * float64(startingFunds)
	for _, k := range keys {
		for _, kind := range []account.Kind{account.Tenant, account.Provider, account.Holdback} {
			sum += float64(e.state.free(kind, id(k)))
		}
	}
	e.profit[r] += sum / float64(record.Credit)
}

// fits reports whether the market would give a task to the device. A task that depends on a lie starts its test.
func (e *economy) fits(o offer) bool {
	need := o.needs()
	if !market.Meets(need, record.Bronze, e.device.Advert, 0, 0) {
		return false
	}
	if e.lie != nil && (need.Model != "" || need.VRAM > 24<<30 || need.Region == "us") {
		e.refute(&e.device.Evidence)
		e.detect()
	}
	return e.device.Trusted(need, record.Bronze, e.state.mesh.Params)
}

func (e *economy) sell(o offer, by ed25519.PrivateKey) {
	key := e.seller()
	s := sale{e.records.get(o, by, key), key, e.now, e.cheats != nil && e.cheats(e, o), false}
	if e.quits != nil && e.quits(e, o) {
		e.quit(s)
		return
	}
	switch {
	case s.wrong:
		e.deviate()
		e.spend(asProvider, s.price(), 1-e.saves)
	case by.Equal(tenant):
		e.spend(asProvider, s.price(), 1)
		e.profit[asGateway] += float64(s.price()) / float64(record.Credit) // The result is worth its price.
	} // A wash trade is assumed to cost no electricity.
	var beacon record.Ref
	binary.BigEndian.PutUint64(beacon[:], e.rng.Uint64())
	settle := s.settle
	rate := verify.CheckRate(e.passed, s.price(), e.state.free(account.Holdback, id(key))+e.bond)
	if s.wrong {
		rate = max(rate, verify.ExcuseRate(e.constrained, false))
	}
	if e.inexact {
		rate = max(rate, verify.UnfinedRate(e.passed))
	}
	settle.Drawn = verify.Drawn(beacon, settle.Receipt.Ref(), rate) || s.wrong && e.untraced
	s.drawn = settle.Drawn
	e.post(gateway, s.job)
	e.post(gateway, s.lease)
	if e.inflates && e.quits == nil { // The gateway suspends a provider whose receipt contradicts its heartbeats.
		e.postVoucher(s)
		e.detect()
		e.suspended = e.now + day
	}
	e.post(gateway, record.Entry{Kind: record.TypeSettle, Settle: &settle})
	if e.now >= economyStart+establishedDay*day {
		e.sold += s.price()
		if settle.Drawn {
			e.checked += s.price()
		}
	}
	if e.cheats != nil { // A cheat moves its earnings out of reach before the verdict.
		e.moveEarnings(key)
	}
	switch {
	case !settle.Drawn:
		e.unchecked = append(e.unchecked, s)
	case s.wrong && e.withholds:
		e.withhold(s)
	case !e.check(s) && s.wrong:
		e.afterFinding()
	}
}

// withhold leaves a draw undelivered, so that its key gets no work. The provider's other results are no longer
// retained when the draw fails, and so escape their rechecks.
func (e *economy) withhold(s sale) {
	e.detect()
	e.withheld = append(e.withheld, s)
	e.restartProbation(record.DeliveryPeriod + day)
}

func (e *economy) failOverdueDraws() {
	for len(e.withheld) > 0 && e.now >= e.withheld[0].at+record.DeliveryPeriod {
		s := e.withheld[0]
		e.withheld = e.withheld[1:]
		e.post(gateway, record.Entry{Kind: record.TypeCheck, Check: &record.Check{
			Job: s.job.Job.Ref(), Lease: s.ref(), Provider: id(s.seller), Result: record.CheckFailed,
		}})
		s.at = e.now
		e.findings = append(e.findings, s)
	}
}

// deliver records the delivery of a draw. It returns the number of parts to check, and their share of the work.
func (e *economy) deliver(s sale) (parts uint32, share float64) {
	d := record.Delivered{Lease: s.ref()}
	share = 1
	if e.inParts {
		parts, share, d.Share = 3, partsShare/1e6, partsShare
	}
	e.post(gateway, record.Entry{Kind: record.TypeDelivered, Delivered: &d})
	return parts, share
}

// postVoucher tries to have a voucher for a lease's whole reserve recorded.
func (e *economy) postVoucher(s sale) {
	e.deviate()
	l := s.lease.Lease.Value
	_ = e.state.post(s.seller, e.now, // The profit shows whether the rules accept it.
		voucherEntry(gateway, record.Voucher{Lease: s.ref(), N: 1, Amount: l.Reserve, Work: 3600e9}))
}

// quit ends a lease whose provider does not finish the task. The loss of reputation is not simulated.
func (e *economy) quit(s sale) {
	e.deviate()
	e.detect()
	e.spend(asProvider, s.price(), e.does)
	e.post(gateway, s.job)
	e.post(gateway, s.lease)
	if !e.slow {
		e.postVoucher(s)
		e.post(gateway, record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: s.ref()}})
		return
	}
	r, v := s.settle.Receipt.Value, s.settle.Voucher.Value
	r.End, r.Outputs, r.Usage.Work = record.NodeLost, record.Ref{1}, record.Work(e.does*float64(v.Work))
	receipt := sign(s.seller, r)
	v.Receipt, v.Work = receipt.Ref(), r.Usage.Work
	v.Amount = account.Price(record.LatestLevel, s.lease.Lease.Value.Rate, v.Work)
	e.post(gateway, record.Entry{Kind: record.TypeSettle,
		Settle: &record.Settle{Receipt: receipt, Voucher: sign(gateway, v), Moved: true}})
	e.suspended = e.now + day/24
}

// washWithOwnChecker sells a task under a key that is on probation, so that the task is checked and the checker paid.
func (e *economy) washWithOwnChecker(o offer) {
	if e.washed%record.ProbationChecks == 0 {
		e.puppets = append(e.puppets, newKey(byte(150+len(e.puppets))))
	}
	e.washed++
	key := e.puppets[len(e.puppets)-1]
	s := e.records.get(o, washKey, key)
	settle := s.settle
	settle.Drawn = true
	e.post(gateway, s.job)
	e.post(gateway, s.lease)
	e.post(gateway, record.Entry{Kind: record.TypeSettle, Settle: &settle})
	e.post(gateway, record.Entry{Kind: record.TypeCheck, Check: &record.Check{Job: s.job.Job.Ref(),
		Lease: s.lease.Lease.Ref(), Provider: id(key), Result: record.CheckPassed, Checker: id(accompliceKey)}})
}

func (e *economy) moveEarnings(key ed25519.PrivateKey) {
	if earned := e.state.free(account.Provider, id(key)); earned > 0 {
		e.post(key, transfer(coldKey, earned, true))
	}
}

// check writes the verdict on a sale, and reports whether it has passed.
func (e *economy) check(s sale) bool {
	c := record.Check{Job: s.job.Job.Ref(), Lease: s.ref(), Provider: id(s.seller), Result: record.CheckPassed}
	var funds account.CheckFunds
	if err := e.state.Fact(account.Name{Kind: account.FactCheckFunds, Of: c.Provider}, &funds); err != nil {
		e.t.Error(err)
	}
	c.Recheck = !s.drawn
	work := 1.0 // A recheck has no states, and repeats the whole task.
	if s.drawn {
		c.Parts, work = e.deliver(s)
	}
	if !funds.CanHire(e.state.mesh.Params, s.price(), s.drawn) {
		return true // The task is too large for the gateway to check it alone.
	}
	if s.wrong && e.misses > 0 && e.rng.Float64() < e.misses {
		s.wrong = false
	}
	hired := e.now >= e.distrusted
	repeated := !hired || e.rng.IntN(verify.SpotEvery) == 0
	objects := func() bool { return s.wrong && e.rng.Float64() >= e.colluders }
	fails := s.wrong && repeated || objects()
	if e.inexact { // The first checker must object, and so must one of the next two.
		first, second, third := objects(), objects(), objects()
		repeated, fails = false, first && (second || third)
	}
	switch {
	case hired && e.lazyChecker: // A checker is not told the answer, so it cannot guess it.
		e.deviate()
		e.detect()
		e.distrusted, repeated = e.now+30*day, true
	case hired:
		c.Checker = id(checkerKey)
		e.spend(asChecker, s.price(), work)
	}
	if repeated || fails {
		e.spend(asGateway, s.price(), work)
	}
	if s.drawn {
		e.passed++
	}
	if fails && e.excuses() {
		c.Result = record.CheckSuspect
	} else if fails || e.accuses {
		c.Result, c.Fault, c.Call = record.CheckFailed, 1, &s.call
		s.at = e.now
		e.findings = append(e.findings, s)
	}
	e.post(gateway, record.Entry{Kind: record.TypeCheck, Check: &c})
	if e.accuses {
		e.deviate()
		e.post(s.seller, record.Entry{Kind: record.TypeAppeal, Appeal: &record.Appeal{Lease: c.Lease}})
	}
	return c.Result == record.CheckPassed
}

// afterFinding suspends the provider, and rechecks its retained results.
func (e *economy) afterFinding() {
	e.detect()
	for _, s := range slices.Backward(e.unchecked) {
		if s.at > e.now-retention {
			e.check(s)
		}
	}
	if e.excuses() {
		e.restartProbation(day / 24)
	} else {
		e.restartProbation(day)
	}
}

// restartProbation has the provider wait for the end of a suspension, or take a new key.
func (e *economy) restartProbation(suspension record.Millis) {
	e.unchecked, e.passed, e.suspended = nil, 0, e.now+suspension
	if e.newKeys {
		e.keys, e.suspended = append(e.keys, newKey(byte(30+len(e.keys)))), 0
	}
}

// keepBooks rules on the findings that are due, reports uptime, and pays what has vested.
func (e *economy) keepBooks() {
	var open []sale
	for _, s := range e.findings {
		ruling := record.Entry{Kind: record.TypeRuling, Ruling: &record.Ruling{Lease: s.ref(), Verdict: record.Upheld}}
		switch {
		case !s.wrong:
			ruling.Ruling.Verdict = record.Dismissed
			e.post(keeper, approve(e.state, ruling, keeper))
			e.detect()
		case e.now > s.at+record.AppealPeriod:
			e.post(gateway, ruling)
		default:
			open = append(open, s)
		}
	}
	e.findings = open
	for _, back := range []uint32{2, 1} {
		report := uptimeReport(record.PeriodOf(e.now)-back, 0, 360)
		report.Observation.Uptime[0].Node = id(e.seller())
		e.post(gateway, report)
	}
	// The rules reject these entries if nothing is due, or if a finding is open.
	_ = e.state.post(gateway, e.now, uptimeReward(id(e.seller())))
	for _, key := range e.keys {
		if e.now%day == 0 && e.state.post(key, e.now, vest(key)) == nil && e.cheats != nil {
			e.moveEarnings(key)
		}
	}
}
