package account_test

import (
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strings"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func newKey(b byte) ed25519.PrivateKey {
	seed := sha256.Sum256([]byte{b})
	return ed25519.NewKeyFromSeed(seed[:])
}

func pub(k ed25519.PrivateKey) record.PublicKey {
	return record.PublicKey(k.Public().(ed25519.PublicKey))
}

func sign[T record.Record](k ed25519.PrivateKey, v T) record.Signed[T] {
	s, err := record.Sign(k, v)
	if err != nil {
		panic(err)
	}
	return s
}

var mint, tenant, gateway, provider, stranger = newKey(1), newKey(2), newKey(3), newKey(4), newKey(5)

const now record.Millis = 1_800_000_000_000

// memState is an in-memory account.State.
type memState struct {
	mesh     record.Mesh
	balance  map[account.ID]account.Balance
	job      map[record.Ref]account.Job
	task     map[account.Task]account.TaskState
	lease    map[record.Ref]account.Lease
	external map[string]bool
	minted   map[uint32]record.Amount
	facts    map[account.Name][]byte
	n        int // number of entries posted by the simulation
}

func newMemState() *memState {
	p := record.DefaultParams()
	p.Holdback, p.Fee, p.DailyMint = 250_000, 100_000, 1000
	return &memState{
		mesh:    record.Mesh{Mint: pub(mint), Gateways: []record.Member{{Key: pub(gateway)}}, Params: p},
		balance: map[account.ID]account.Balance{}, job: map[record.Ref]account.Job{},
		task:  map[account.Task]account.TaskState{},
		lease: map[record.Ref]account.Lease{}, external: map[string]bool{}, minted: map[uint32]record.Amount{},
		facts: map[account.Name][]byte{},
	}
}

func (m *memState) Mesh() record.Mesh                              { return m.mesh }
func (m *memState) Balance(id account.ID) (account.Balance, error) { return m.balance[id], nil }
func (m *memState) Job(r record.Ref) (account.Job, error)          { return m.job[r], nil }
func (m *memState) Task(t account.Task) (account.TaskState, error) { return m.task[t], nil }
func (m *memState) Lease(r record.Ref) (account.Lease, error)      { return m.lease[r], nil }
func (m *memState) Deposited(external string) (bool, error)        { return m.external[external], nil }
func (m *memState) Minted(day uint32) (record.Amount, error)       { return m.minted[day], nil }
func (m *memState) Fact(n account.Name, into any) error {
	if b, ok := m.facts[n]; ok {
		return record.Decode(b, into)
	}
	return nil
}
func (m *memState) free(k account.Kind, owner [32]byte) record.Amount {
	return m.balance[account.ID{Kind: k, Owner: owner}].Free()
}

// post applies e and stores its effects, as the ledger does.
func (m *memState) post(by ed25519.PrivateKey, at record.Millis, e record.Entry) error {
	e.V, e.Idem = 1, record.Ref{1}
	f, err := account.Apply(m, pub(by).ID(), at, e)
	if err != nil {
		return err
	}
	m.store(f)
	return nil
}

func (m *memState) store(f account.Effects) {
	for _, c := range f.Balances {
		m.balance[c.Account] = c.After
	}
	if f.JobAfter != nil {
		m.job[f.Job] = *f.JobAfter
	}
	if f.TaskAfter != nil {
		m.task[f.Task] = *f.TaskAfter
	}
	if f.LeaseAfter != nil {
		m.lease[f.Lease] = *f.LeaseAfter
	}
	if f.External != "" {
		m.external[f.External], m.minted[f.Day] = true, f.Minted
	}
	names := map[account.Name]bool{}
	for _, x := range f.Facts {
		b, err := record.Encode(x.Value)
		if err != nil || names[x.Name] {
			panic(fmt.Sprintf("fact %v, seen %v: %v", x.Name, names[x.Name], err))
		}
		m.facts[x.Name], names[x.Name] = b, true
	}
}

func deposit(amount record.Amount, external string) record.Entry {
	return record.Entry{
		Kind: record.TypeDeposit, Deposit: &record.Deposit{To: pub(tenant).ID(), Amount: amount, External: external},
	}
}

func jobTerms() record.Job {
	return record.Job{
		Body: record.Ref{7}, Shards: 2, Tier: record.Silver, MaxPrice: record.Credit / 4, MaxTotal: 100, Retries: 1,
		Expires: now + 1000, Nonce: make([]byte, 16), Delegate: pub(gateway).ID(),
	}
}

func jobEntry(j record.Job, by ed25519.PrivateKey) record.Entry {
	s := sign(by, j)
	return record.Entry{Kind: record.TypeJob, Job: &s}
}

// leaseAndBid returns an unsigned lease for the job and its unsigned bid.
func leaseAndBid(job record.Ref) (record.Lease, record.Bid) {
	return record.Lease{Job: job, Attempt: 1, Rate: record.Credit / 4, Reserve: 40}, record.Bid{Job: job, Expires: now}
}

func lease(l record.Lease, b record.Bid) record.Entry {
	l.Bid = sign(provider, b)
	s := sign(gateway, l)
	return record.Entry{Kind: record.TypeLease, Lease: &s}
}

// result returns an unsigned receipt for the lease and the unsigned voucher that pays it.
func result(l record.Signed[record.Lease]) (record.Receipt, record.Voucher) {
	const work = 288e6 // This much work costs 20 µcredits at a quarter of a credit per hour.
	return record.Receipt{
			Lease: l.Ref(),
			Job:   l.Value.Job, Shard: l.Value.Shard, Attempt: l.Value.Attempt, End: record.Exited,
			Usage: record.Usage{Work: work},
		},
		record.Voucher{Lease: l.Ref(), N: 1, Amount: 20, Work: work}
}

func settle(r record.Receipt, v record.Voucher, last bool) record.Entry {
	s := sign(provider, r)
	if v.Receipt == (record.Ref{}) {
		v.Receipt = s.Ref()
	}
	return record.Entry{
		Kind: record.TypeSettle, Settle: &record.Settle{Receipt: s, Voucher: sign(gateway, v), Last: last},
	}
}

func TestDeposit(t *testing.T) {
	const day = 86_400_000
	for name, tc := range map[string]struct {
		by  ed25519.PrivateKey
		at  record.Millis
		e   record.Entry
		err error
	}{
		"again":            {mint, now, deposit(400, "first"), account.ErrDuplicate},
		"again, next day":  {mint, now + day, deposit(1, "first"), account.ErrDuplicate},
		"up to the cap":    {mint, now, deposit(600, "x"), nil},
		"above the cap":    {mint, now, deposit(601, "x"), account.ErrCap},
		"above 64 bits":    {mint, now, deposit(math.MaxUint64, "x"), account.ErrCap},
		"next day":         {mint, now + day, deposit(1000, "x"), nil},
		"not the mint":     {tenant, now, deposit(1, "x"), account.ErrAuthor},
		"nothing":          {mint, now, deposit(0, "x"), account.ErrEntry},
		"no reference":     {mint, now, deposit(1, ""), account.ErrEntry},
		"a long reference": {mint, now, deposit(1, strings.Repeat("x", 129)), account.ErrEntry},
		"no recipient": {
			mint, now, record.Entry{Kind: record.TypeDeposit, Deposit: &record.Deposit{Amount: 1, External: "x"}},
			account.ErrEntry,
		},
		"in a job's stream": {
			mint, now, record.Entry{Kind: record.TypeDeposit, Stream: record.Ref{9}, Deposit: deposit(1, "x").Deposit},
			account.ErrEntry,
		},
		"body of another type": {
			mint, now, record.Entry{Kind: record.TypeJob, Deposit: deposit(1, "x").Deposit}, account.ErrEntry,
		},
		"no body": {mint, now, record.Entry{Kind: record.TypeDeposit}, account.ErrEntry},
		"two bodies": {
			mint, now, record.Entry{Kind: record.TypeDeposit, Deposit: deposit(1, "x").Deposit, Cut: &record.Cut{}},
			account.ErrEntry,
		},
		"an unknown kind": {mint, now, record.Entry{Kind: 99, Deposit: deposit(1, "x").Deposit}, account.ErrEntry},
		"kind zero":       {mint, now, record.Entry{Kind: 0, Deposit: deposit(1, "x").Deposit}, account.ErrEntry},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMemState()
			if err := m.post(mint, now, deposit(400, "first")); err != nil {
				t.Fatal(err)
			}
			before := m.free(account.Tenant, pub(tenant).ID())
			err := m.post(tc.by, tc.at, tc.e)
			if !errors.Is(err, tc.err) || (err != nil) != (tc.err != nil) {
				t.Errorf("post: %v, want %v", err, tc.err)
			}
			if after := m.free(account.Tenant, pub(tenant).ID()); err != nil && after != before {
				t.Errorf("a rejected entry changed the balance from %v to %v", before, after)
			}
		})
	}
}

func TestVersionAndKey(t *testing.T) {
	for name, e := range map[string]record.Entry{"version 2": {V: 2, Idem: record.Ref{1}}, "no key": {V: 1}} {
		e.Kind, e.Deposit = record.TypeDeposit, deposit(1, "x").Deposit
		if _, err := account.Apply(newMemState(), pub(mint).ID(), now, e); !errors.Is(err, account.ErrEntry) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOpenEscrow(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*record.Job)
		err    error
	}{
		"valid terms":         {func(*record.Job) {}, nil},
		"no shards":           {func(j *record.Job) { j.Shards = 0 }, account.ErrEntry},
		"maximum shards":      {func(j *record.Job) { j.Shards = account.MaxShards }, nil},
		"too many shards":     {func(j *record.Job) { j.Shards = account.MaxShards + 1 }, account.ErrEntry},
		"too many retries":    {func(j *record.Job) { j.Retries = account.MaxRetries + 1 }, account.ErrEntry},
		"no tier":             {func(j *record.Job) { j.Tier = 0 }, account.ErrEntry},
		"unknown tier":        {func(j *record.Job) { j.Tier = 4 }, account.ErrEntry},
		"no total":            {func(j *record.Job) { j.MaxTotal = 0 }, account.ErrEntry},
		"no price":            {func(j *record.Job) { j.MaxPrice = 0 }, nil},
		"no body":             {func(j *record.Job) { j.Body = record.Ref{} }, account.ErrEntry},
		"short nonce":         {func(j *record.Job) { j.Nonce = j.Nonce[1:] }, account.ErrEntry},
		"negative retention":  {func(j *record.Job) { j.Retention = -1 }, account.ErrEntry},
		"negative rtt":        {func(j *record.Job) { j.Needs.MaxRTT = -1 }, account.ErrEntry},
		"reliability above 1": {func(j *record.Job) { j.Needs.Reliability = 1e6 + 1 }, account.ErrEntry},
		"long region": {func(j *record.Job) {
			j.Needs.Region = strings.Repeat("x", 129)
		}, account.ErrEntry},
		"long model": {func(j *record.Job) {
			j.Needs.Model = strings.Repeat("x", 129)
		}, account.ErrEntry},
		"expired":                   {func(j *record.Job) { j.Expires = now }, account.ErrClosed},
		"delegate is not a gateway": {func(j *record.Job) { j.Delegate = pub(stranger).ID() }, account.ErrEntry},
		"whole balance":             {func(j *record.Job) { j.MaxTotal = 1000 }, nil},
		"more than the balance":     {func(j *record.Job) { j.MaxTotal = 1001 }, &account.OverdraftError{}},
		"maximum uint64":            {func(j *record.Job) { j.MaxTotal = math.MaxUint64 }, &account.OverdraftError{}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMemState()
			if err := m.post(mint, now, deposit(1000, "x")); err != nil {
				t.Fatal(err)
			}
			j := jobTerms()
			tc.change(&j)
			err := m.post(gateway, now, jobEntry(j, tenant))
			var overdraft *account.OverdraftError
			if want := errors.As(tc.err, &overdraft); want != errors.As(err, &overdraft) ||
				!want && !errors.Is(err, tc.err) {
				t.Errorf("post: %v, want %v", err, tc.err)
			}
			if err == nil {
				if again := m.post(stranger, now, jobEntry(j, tenant)); !errors.Is(again, account.ErrDuplicate) {
					t.Errorf("a second escrow: %v", again)
				}
			}
		})
	}
	broke := newMemState()
	if err := broke.post(mint, now, deposit(1000, "x")); err != nil {
		t.Fatal(err)
	}
	var overdraft *account.OverdraftError
	if err := broke.post(gateway, now, jobEntry(jobTerms(), stranger)); !errors.As(err, &overdraft) ||
		overdraft.Account.Owner != pub(stranger).ID() {
		t.Errorf("job signed by an unfunded key: got %v, want an overdraft of that key's account", err)
	}
}

// withOpenJob returns a state with an open job of two shards.
func withOpenJob(t *testing.T) (*memState, record.Ref) {
	t.Helper()
	m := newMemState()
	e := jobEntry(jobTerms(), tenant)
	for _, err := range []error{m.post(mint, now, deposit(1000, "x")), m.post(stranger, now, e)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return m, e.Job.Ref()
}

func TestLease(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*record.Lease, *record.Bid)
		err    error
	}{
		"valid lease":         {func(*record.Lease, *record.Bid) {}, nil},
		"the other shard":     {func(l *record.Lease, _ *record.Bid) { l.Shard = 1 }, nil},
		"no such shard":       {func(l *record.Lease, _ *record.Bid) { l.Shard = 2 }, account.ErrEntry},
		"no such job":         {func(l *record.Lease, _ *record.Bid) { l.Job = record.Ref{1} }, account.ErrUnknown},
		"bid for another job": {func(_ *record.Lease, b *record.Bid) { b.Job = record.Ref{1} }, account.ErrEntry},
		"attempt 0":           {func(l *record.Lease, _ *record.Bid) { l.Attempt = 0 }, account.ErrEntry},
		"attempt 2":           {func(l *record.Lease, _ *record.Bid) { l.Attempt = 2 }, account.ErrEntry},
		"attempt 3 of 2":      {func(l *record.Lease, _ *record.Bid) { l.Attempt = 3 }, account.ErrEntry},
		"epoch 1":             {func(l *record.Lease, _ *record.Bid) { l.Epoch = 1 }, account.ErrEntry},
		"rate above price":    {func(l *record.Lease, _ *record.Bid) { l.Rate++ }, account.ErrEntry},
		"no reserve":          {func(l *record.Lease, _ *record.Bid) { l.Reserve = 0 }, account.ErrEntry},
		"all of the escrow":   {func(l *record.Lease, _ *record.Bid) { l.Reserve = 100 }, nil},
		"more than escrow":    {func(l *record.Lease, _ *record.Bid) { l.Reserve = 101 }, &account.OverdraftError{}},
		"bid in grace":        {func(_ *record.Lease, b *record.Bid) { b.Expires = now - 60_000 }, nil},
		"bid expired":         {func(_ *record.Lease, b *record.Bid) { b.Expires = now - 60_001 }, account.ErrClosed},
		"simulated":           {func(_ *record.Lease, b *record.Bid) { b.Device.Simulated = true }, account.ErrEntry},
		"long model": {func(_ *record.Lease, b *record.Bid) {
			b.Device.Model = strings.Repeat("x", 129)
		}, account.ErrEntry},
		"bid in the far past": {func(_ *record.Lease, b *record.Bid) { b.Expires = math.MinInt64 }, account.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			m, job := withOpenJob(t)
			l, b := leaseAndBid(job)
			tc.change(&l, &b)
			err := m.post(stranger, now, lease(l, b))
			var overdraft *account.OverdraftError
			if want := errors.As(tc.err, &overdraft); want != errors.As(err, &overdraft) ||
				!want && !errors.Is(err, tc.err) {
				t.Errorf("post: %v, want %v", err, tc.err)
			}
		})
	}
}

func TestLeaseAttemptsAreSequential(t *testing.T) {
	m, job := withOpenJob(t)
	l, b := leaseAndBid(job)
	first := lease(l, b)
	by := func(k ed25519.PrivateKey, l record.Lease, b record.Bid) record.Entry {
		l.Bid = sign(provider, b)
		s := sign(k, l)
		return record.Entry{Kind: record.TypeLease, Lease: &s}
	}
	if err := m.post(gateway, now, by(stranger, l, b)); !errors.Is(err, account.ErrAuthor) {
		t.Errorf("signed by a stranger: %v", err)
	}
	if err := m.post(gateway, now+1001, first); !errors.Is(err, account.ErrClosed) {
		t.Errorf("after the job's expiry: %v", err)
	}
	if err := m.post(gateway, now, first); err != nil {
		t.Fatal(err)
	}
	b.Nonce = 1
	if err := m.post(gateway, now, lease(l, b)); !errors.Is(err, account.ErrDuplicate) {
		t.Errorf("second lease for the same attempt: %v", err)
	}
	l.Attempt = 2
	if err := m.post(gateway, now, lease(l, b)); !errors.Is(err, account.ErrEntry) {
		t.Errorf("attempt 2 while attempt 1 is running: %v", err)
	}
	cut := record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: first.Lease.Ref()}}
	if err := m.post(provider, now, cut); !errors.Is(err, account.ErrAuthor) {
		t.Errorf("cut by the provider: %v", err)
	}
	if err := m.post(tenant, now, cut); !errors.Is(err, account.ErrAuthor) {
		t.Errorf("cut by the tenant: %v", err)
	}
	if err := m.post(gateway, now, cut); err != nil {
		t.Fatal(err)
	}
	if got := m.free(account.Escrow, job); got != 100 || m.lease[first.Lease.Ref()].State != account.Cut {
		t.Errorf("after the cut the escrow has %v", got)
	}
	if err := m.post(tenant, now, cut); !errors.Is(err, account.ErrDuplicate) {
		t.Errorf("cut twice: %v", err)
	}
	if err := m.post(tenant, now, by(tenant, l, b)); err != nil {
		t.Errorf("the second attempt, by the tenant: %v", err)
	}
	if err := m.post(tenant, now, record.Entry{Kind: record.TypeCut,
		Cut: &record.Cut{Lease: record.Ref{1}}}); !errors.Is(err, account.ErrUnknown) {
		t.Errorf("cut of an unknown lease: %v", err)
	}
}

func TestCharge(t *testing.T) {
	for _, tc := range []struct {
		rate record.Amount
		work record.Work
		want record.Amount
	}{
		{0, 0, 0}, {1, 3600e9, 1}, {1, 3600e9 - 1, 0}, {record.Credit, 3600e9, record.Credit},
		{record.Credit / 4, 288e6, 20},
		{math.MaxUint64, 3600e9, math.MaxUint64}, {math.MaxUint64, 3600e9 + 1, math.MaxUint64},
		{math.MaxUint64, math.MaxUint64, math.MaxUint64},
	} {
		if got := account.Charge(tc.rate, tc.work); got != tc.want {
			t.Errorf("Charge(%d, %d) = %d, want %d", tc.rate, tc.work, got, tc.want)
		}
	}
}

func FuzzCharge(f *testing.F) {
	f.Add(uint64(250_000), uint64(288e6))
	f.Add(uint64(math.MaxUint64), uint64(math.MaxUint64))
	f.Fuzz(func(t *testing.T, rate, work uint64) {
		want := new(big.Int).Mul(new(big.Int).SetUint64(rate), new(big.Int).SetUint64(work))
		want.Div(want, big.NewInt(3600e9))
		if !want.IsUint64() {
			want.SetUint64(math.MaxUint64)
		}
		if got := account.Charge(record.Amount(rate), record.Work(work)); uint64(got) != want.Uint64() {
			t.Errorf("Charge(%d, %d) = %d, want %v", rate, work, got, want)
		}
	})
}

func TestNames(t *testing.T) {
	for k := account.Tenant; k <= account.Mint; k++ {
		if got, err := account.ParseKind(k.String()); err != nil || got != k {
			t.Errorf("ParseKind(%q) = %v, %v", k, got, err)
		}
	}
	for _, bad := range []string{"", "kind 0", "Tenant"} {
		if k, err := account.ParseKind(bad); err == nil {
			t.Errorf("ParseKind(%q) = %v", bad, k)
		}
	}
	id := account.ID{Kind: account.Escrow, Owner: record.Ref{1}}
	if got := id.String(); got != "escrow:"+record.Ref(id.Owner).String() {
		t.Errorf("String = %s", got)
	}
	if got := (account.ID{Kind: account.Fees}).String(); got != "fees" {
		t.Errorf("String = %s", got)
	}
}
