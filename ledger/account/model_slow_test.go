//go:build slow

package account_test

import (
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A refModel is an independent reference model of the accounting rules. It uses plain integers per account and small
// integers for keys, and has no pending amounts, signatures or encoding. It shares no code with the rules.
type refModel struct {
	now, start int64

	of      map[int]record.NodeID // maps a key index to the key's registered account
	holders map[record.NodeID]*modelHolder
	owner   map[record.NodeID]record.NodeID

	free, earned, bond map[record.NodeID]int64
	out                map[record.NodeID]int64 // pending withdrawals
	due                map[record.NodeID]int64 // pending payments to the account
	touched            map[record.NodeID]bool  // whether the account ever had a balance
	held               map[record.NodeID][]modelDay
	heldBack, bound    map[record.NodeID]int64 // holdback and bond frozen by disputes
	leaving            map[record.NodeID][]modelPart

	fees, insurance int64
	minted          map[int64]int64
	used            map[string]bool
	outs            []*modelWithdrawal
	jobs            []*modelJob

	members      uint32 // number of membership changes
	mint         int    // the mint's key index
	removed      int    // key index of the gateway that is not a member, or -1
	upgraded     bool   // the mesh is at LevelFailover or above
	level        record.Level
	params, next modelParams
	changes      uint32
	from         int64 // time at which the next parameters take effect

	modelTrust
}

type modelParams struct{ cap, holdback, fee, vest, unbond, newcomer, uptime int64 }

type modelHolder struct {
	key, rec, next int // indexes into simKeys; -1 means none
	ripe           int64
}

type modelDay struct{ day, span, held, left int64 }

type modelPart struct{ amount, ripe int64 }

type modelWithdrawal struct {
	of     record.NodeID
	earned bool
	amount int64
	name   record.Ref
	ended  bool
}

type modelJob struct {
	signed                   record.Signed[record.Job]
	tenant, gateway, adopter int // indexes into simKeys; adopter is -1 if there is none
	shards, retries          int
	expires                  int64
	closed, cancelled        bool
	replicated               bool // the job names the other gateway as its standby
	cancelledAt              int64
	left, bound              int64
	attempts, rejected       [2]int
	check                    record.CheckMode
	last                     [2]*modelLease
	done                     [2]bool
	runs                     [2]*modelLease
	epoch                    uint32
	mandates                 map[int]*modelMandate // The key is a gateway's index in simKeys.
}

type modelMandate struct{ amount, rate, expires, drawn int64 }

type modelLease struct {
	job               *modelJob
	shard             int
	signed            record.Signed[record.Lease]
	provider          int
	of, payee         record.NodeID
	reserve, vouched  int64
	n                 uint32
	work              int64
	under             int // key index of the gateway that signed the lease under a delegation, or -1
	ended             bool
	paid, contest     int64
	dispute           *modelDispute
	checked           record.CheckResult
	drawnOn, withheld int64
	finding           *modelFinding
}

// A modelDispute holds the parties and frozen amounts of a dispute.
type modelDispute struct {
	by                                record.NodeID
	provider, payee                   record.NodeID
	deposit, held, earned, bond, fine int64
	deadline                          int64
	answered, ended, upheld           bool
}

func newRefModel(start int64) *refModel {
	return &refModel{now: start, start: start, mint: mintKey, removed: -1, level: 1, modelTrust: newModelTrust(),
		of: map[int]record.NodeID{}, holders: map[record.NodeID]*modelHolder{},
		owner: map[record.NodeID]record.NodeID{},
		free:  map[record.NodeID]int64{}, earned: map[record.NodeID]int64{}, bond: map[record.NodeID]int64{},
		out: map[record.NodeID]int64{},
		due: map[record.NodeID]int64{}, touched: map[record.NodeID]bool{}, held: map[record.NodeID][]modelDay{},
		leaving:  map[record.NodeID][]modelPart{},
		heldBack: map[record.NodeID]int64{}, bound: map[record.NodeID]int64{},
		minted: map[int64]int64{}, used: map[string]bool{}, params: modelParams{
			cap: 1000, holdback: 250_000, fee: 100_000, vest: 3, unbond: int64(2 * day),
		}}
}

// wait advances the model's clock and applies any key rotations and parameter changes that have become due.
func (p *refModel) wait(ms int64) {
	p.now += ms
	for _, h := range p.holders {
		if h.next >= 0 && p.now >= h.ripe {
			h.key, h.next = h.next, -1
		}
	}
	if p.from > 0 && p.now >= p.from {
		p.params, p.from = p.next, 0
	}
}

// acct returns the account of key k.
func (p *refModel) acct(k int) record.NodeID {
	if a, ok := p.of[k]; ok {
		return a
	}
	return id(simKeys[k])
}

// acts reports whether key k is currently allowed to sign.
func (p *refModel) acts(k int) bool {
	a, ok := p.of[k]
	return !ok || p.holders[a].key == k
}

// resolve maps the ID of a key to its current account. Other IDs are returned unchanged.
func (p *refModel) resolve(a record.NodeID) record.NodeID {
	for k := range simKeys {
		if id(simKeys[k]) == a {
			return p.acct(k)
		}
	}
	return a
}

func (p *refModel) payee(a record.NodeID) record.NodeID {
	if o, ok := p.owner[a]; ok {
		return p.resolve(o)
	}
	return a
}

func (p *refModel) heldOf(a record.NodeID) (sum int64) {
	for _, d := range p.held[a] {
		sum += d.left
	}
	return sum
}

func (p *refModel) leavingOf(a record.NodeID) (sum int64) {
	for _, x := range p.leaving[a] {
		sum += x.amount
	}
	return sum
}

// give adds the amount to the account's entry in the given map, and notes that the account has had a balance.
func (p *refModel) give(balances map[record.NodeID]int64, a record.NodeID, amount int64) {
	if amount != 0 {
		balances[a] += amount
		p.touched[a] = true
	}
}

func (p *refModel) balances(earned bool) map[record.NodeID]int64 {
	if earned {
		return p.earned
	}
	return p.free
}

// unused reports whether key k belongs to no account and has never had a balance.
func (p *refModel) unused(k int) bool {
	_, in := p.of[k]
	a := id(simKeys[k])
	return !in && !p.touched[a] && p.out[a] == 0 && p.due[a] == 0
}

// vested returns the payable part of one day's holdback.
func (p *refModel) vested(d modelDay) int64 {
	since, span := p.now-(d.day+1)*int64(day), d.span*int64(day)
	switch {
	case since < 0:
		return 0
	case since >= span:
		return d.left
	}
	return max(0, d.left-(d.held-d.held*since/span))
}

// slash moves ppm millionths of an account's bond and holdback to the insurance, taking from the bond first.
func (p *refModel) slash(a record.NodeID, ppm int64) {
	sum := (p.bond[a] - p.bound[a] + p.heldOf(a) - p.heldBack[a]) * ppm / 1e6
	p.insurance += sum
	first := min(sum, p.bond[a]-p.bound[a])
	p.lose(a, first, sum-first)
}

// lose deducts the given amounts from an account's bond and withheld earnings. The newest pending stake withdrawals
// and the newest withheld earnings are reduced first.
func (p *refModel) lose(a record.NodeID, bond, held int64) {
	p.bond[a] -= bond
	for over := p.leavingOf(a) - p.bond[a]; over > 0; {
		last := len(p.leaving[a]) - 1
		less := min(over, p.leaving[a][last].amount)
		p.leaving[a][last].amount -= less
		over -= less
		if p.leaving[a][last].amount == 0 {
			p.leaving[a] = p.leaving[a][:last]
		}
	}
	for i, rest := len(p.held[a])-1, held; i >= 0 && rest > 0; i-- {
		less := min(rest, p.held[a][i].left)
		p.held[a][i].left -= less
		rest -= less
	}
}

// pay ends a lease and splits amount into earnings, holdback and fee.
func (p *refModel) pay(l *modelLease, amount int64, done, drawn bool) {
	j := l.job
	l.ended, j.runs[l.shard] = true, nil
	j.bound -= l.reserve
	j.left -= amount
	p.due[l.payee] -= l.reserve
	if done {
		j.done[l.shard] = true
	}
	if m := j.mandates[l.under]; m != nil {
		m.drawn -= l.reserve - amount
	}
	held, fee := amount*p.params.holdback/1e6, amount*p.params.fee/1e6
	if p.collateral(l.of) < 100*amount {
		held = max(held, amount*p.params.newcomer/1e6)
	}
	fee = min(fee, amount-held)
	p.rebates[l.provider].accrued += fee * p.params.uptime / 1e6
	l.paid = amount
	if drawn {
		l.drawnOn, p.drawn = p.now/int64(day), append(p.drawn, l)
		if p.params.newcomer > 0 {
			l.withheld, held = amount-held-fee, amount-fee
		}
	}
	p.give(p.earned, l.payee, amount-held-fee)
	p.fees += fee
	if held == 0 {
		return
	}
	p.touched[l.of] = true
	today := p.now / int64(day)
	// Empty days are forgotten, and a loss reaches the fully vested ones last.
	var vested, vesting []modelDay
	for _, d := range p.held[l.of] {
		if p.vested(d) < d.left {
			vesting = append(vesting, d)
		} else if d.left > 0 {
			vested = append(vested, d)
		}
	}
	p.held[l.of] = append(vested, vesting...)
	for i, d := range p.held[l.of] {
		if d.day == today && d.span == p.params.vest {
			p.held[l.of][i].held += held
			p.held[l.of][i].left += held
			return
		}
	}
	p.held[l.of] = append(p.held[l.of], modelDay{today, p.params.vest, held, held})
}

// spends reports whether a key may spend a job's escrow.
func (p *refModel) spends(j *modelJob, k int) bool {
	return p.acts(k) && (p.supervises(j, k) || p.acct(k) == p.acct(j.tenant))
}

func (j *modelJob) supervisor() int {
	if j.adopter >= 0 {
		return j.adopter
	}
	return j.gateway
}

func (j *modelJob) running() bool { return j.runs[0] != nil || j.runs[1] != nil }

func (j *modelJob) undone() bool {
	for s := range j.shards {
		if !j.done[s] {
			return true
		}
	}
	return false
}

// refund closes a job and returns its remaining escrow to the tenant.
func (p *refModel) refund(j *modelJob) {
	p.give(p.free, p.acct(j.tenant), j.left)
	j.left, j.closed = 0, true
}

// compare looks for a balance that differs between the reference model and the real state. For the first difference,
// it returns a description, the account's owner, and the expected and actual values. The description is empty if all
// balances match.
func (p *refModel) compare(m *memState) (string, record.NodeID, int64, record.Amount) {
	names := map[record.NodeID]bool{}
	for k := range simKeys {
		names[id(simKeys[k])], names[p.acct(k)] = true, true
	}
	for a := range names {
		for _, x := range []struct {
			what string
			kind account.Kind
			want int64
		}{
			{"free", account.Tenant, p.free[a]}, {"earned", account.Provider, p.earned[a]},
			{"bond", account.Stake, p.bond[a] - p.bound[a]}, {"held", account.Holdback, p.heldOf(a) - p.heldBack[a]},
		} {
			if got := m.free(x.kind, a); got != record.Amount(x.want) {
				return x.what, a, x.want, got
			}
		}
	}
	for _, j := range p.jobs {
		if got := m.free(account.Escrow, j.signed.Ref()); got != record.Amount(j.left-j.bound) {
			return "escrow", record.NodeID(j.signed.Ref()), j.left - j.bound, got
		}
	}
	if got := m.free(account.Fees, [32]byte{}); got != record.Amount(p.fees) {
		return "fees", record.NodeID{}, p.fees, got
	}
	if got := m.free(account.Insurance, [32]byte{}); got != record.Amount(p.insurance) {
		return "insurance", record.NodeID{}, p.insurance, got
	}
	return "", record.NodeID{}, 0, 0
}
