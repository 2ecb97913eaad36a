package badge_test

import (
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
)

// A store generates a real ledger of 60 days, with jobs between random tenants and providers, checks and observations.
// Its Book is fed from the decoded entries, as a gateway's is.
type store struct {
	*ledger.Ledger
	live               *badge.Book
	now                time.Time
	gateway            ed25519.PrivateKey
	tenants, providers []ed25519.PrivateKey
	batch              []record.Signed[record.Entry]
	seq                uint64
}

func newStore(t testing.TB, entries, parties int) *store {
	s := &store{now: time.UnixMilli(20_000 * day), gateway: key("gateway")}
	m := mesh
	m.Keepers, m.Quorum, m.Mint, m.Level, m.Params.DailyMint = m.Gateways, 1, public(s.gateway), record.LatestLevel,
		1<<60
	s.live, s.Ledger = badge.New(m), must(ledger.Open(t.TempDir(), must(record.Sign(s.gateway, m)), s.gateway,
		ledger.Config{Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return s.now }}))
	t.Cleanup(func() { s.Close() })
	for i := range parties {
		s.tenants, s.providers = append(s.tenants, key(fmt.Sprint("t", i))),
			append(s.providers, key(fmt.Sprint("p", i)))
		s.post(record.Entry{Kind: record.TypeDeposit, Deposit: &record.Deposit{
			To: public(s.tenants[i]).ID(), Amount: 1e6 * record.Credit, External: fmt.Sprint(i)}})
	}
	const periods = 240
	rng := rand.New(rand.NewPCG(1, 2))
	for period := 1; period <= periods; period++ {
		for s.observe(period); s.seq < uint64(entries*period/periods); {
			// The product favours some providers, so that every badge occurs.
			s.job(s.tenants[rng.IntN(parties)], s.providers[int(float64(parties)*rng.Float64()*rng.Float64())], rng)
			if len(s.batch) > 500 {
				s.flush(t)
			}
		}
		s.flush(t)
		s.now = s.now.Add(record.UptimePeriod.Duration())
	}
	return s
}

func (s *store) post(e record.Entry) {
	e.V, e.Seq, e.Idem = 1, s.seq, sha256.Sum256(fmt.Append(nil, s.seq))
	s.batch, s.seq = append(s.batch, must(record.Sign(s.gateway, e))), s.seq+1
}

func (s *store) flush(t testing.TB) {
	var raws []record.Raw
	for _, e := range s.batch {
		raws = append(raws, e.Raw())
	}
	for i, o := range must(s.Apply(raws)) {
		if o.Err != nil {
			t.Fatalf("%v: %v", s.batch[i].Value.Kind, o.Err)
		}
		s.live.Add(o.Index, record.At(s.now), record.Summarize(gateway, s.batch[i].Value))
	}
	s.batch = nil
}

func (s *store) job(tenant, provider ed25519.PrivateKey, rng *rand.Rand) {
	const rate, work = record.Credit / 2, 3600e9
	expires := record.At(s.now) + 60_000
	job := must(record.Sign(tenant, record.Job{Body: record.Ref{1}, Shards: 1, Tier: record.Bronze, MaxPrice: rate,
		MaxTotal: rate, Expires: expires, Nonce: fmt.Appendf(nil, "%16d", s.seq), Delegate: gateway, Retention: day,
		Check: record.CheckSample}))
	bid := must(record.Sign(provider, record.Bid{Job: job.Ref(), Ask: 1, Expires: expires}))
	lease := must(record.Sign(s.gateway, record.Lease{Bid: bid, Job: job.Ref(), Attempt: 1, Rate: rate, Reserve: rate}))
	receipt := must(record.Sign(provider, record.Receipt{Lease: lease.Ref(),
		Job: job.Ref(), Attempt: 1, End: record.Exited, Usage: record.Usage{Work: work, Meter: record.Fuel}}))
	voucher := must(record.Sign(s.gateway, record.Voucher{Lease: lease.Ref(), N: 1, Amount: account.Charge(rate, work),
		Work: work, Receipt: receipt.Ref()}))
	drawn := rng.IntN(5) == 0
	s.post(record.Entry{Kind: record.TypeJob, Job: &job})
	s.post(record.Entry{Kind: record.TypeLease, Lease: &lease})
	s.post(record.Entry{Kind: record.TypeSettle,
		Settle: &record.Settle{Receipt: receipt, Voucher: voucher, Last: true, Drawn: drawn}})
	if drawn {
		s.post(record.Entry{Kind: record.TypeCheck, Check: &record.Check{Lease: lease.Ref(), Job: job.Ref(),
			Provider: bid.By(), Result: record.CheckPassed}})
	}
}

// observe reports every provider's uptime, and once a day its speed.
func (s *store) observe(period int) {
	var all []record.Uptime
	var tests []record.ClaimTest
	for i, p := range s.providers {
		all = append(all, record.Uptime{Node: public(p).ID(), Minutes: []uint16{uint16(360 - i%300)}})
		if (i+period)%4 == 0 {
			tests = append(tests, record.ClaimTest{Node: all[i].Node, Claim: record.ClaimSpeed,
				Status: record.Consistent})
		}
	}
	slices.SortFunc(all, func(a, b record.Uptime) int { return slices.Compare(a.Node[:], b.Node[:]) })
	for page, nodes := range slices.Collect(slices.Chunk(all, record.MaxUptimes)) {
		s.post(record.Entry{Kind: record.TypeObservation, Observation: &record.Observation{
			Period: record.PeriodOf(record.At(s.now)) - 1, Page: uint32(page), Uptime: nodes}})
	}
	for chunk := range slices.Chunk(tests, record.MaxClaimTests) {
		s.post(record.Entry{Kind: record.TypeObservation, Observation: &record.Observation{Tests: chunk}})
	}
}

// recompute reads the store as `market badge --dir` does.
func (s *store) recompute(t testing.TB) *badge.Book {
	b := badge.New(s.Mesh().Value)
	if err := s.Scan(t.Context(), 0, func(index uint64, leaf record.Leaf) error {
		summary, err := record.Skim(leaf.Entry)
		b.Add(index, leaf.Time, summary)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return b
}

// digest returns the hash of every standing, and the number of nodes with each badge.
func digest(b *badge.Book) (sum [32]byte, badges [record.GoldBadge + 1]int) {
	_, now := b.Head()
	var all []badge.Standing
	for _, id := range b.Providers() {
		all = append(all, b.Standing(id, now))
		badges[all[len(all)-1].Badge]++
	}
	return sha256.Sum256(must(json.Marshal(all))), badges
}

func TestStoreGivesTheGatewaysBadges(t *testing.T) {
	s := newStore(t, 1500, 4)
	want, badges := digest(s.live)
	if got, _ := digest(s.recompute(t)); got != want || badges[record.NoBadge] == 4 {
		t.Errorf("digest %x, want %x; badges %v", got, want, badges)
	}
}

// BenchmarkRecompute recomputes every badge from a store of IDLEMESH_ENTRIES entries, with 1,000 providers and as many
// tenants. Generating a million entries takes minutes.
func BenchmarkRecompute(b *testing.B) {
	s := newStore(b, must(strconv.Atoi(cmp.Or(os.Getenv("IDLEMESH_ENTRIES"), "20000"))), 1000)
	want, badges := digest(s.live)
	for b.Loop() {
		if got, _ := digest(s.recompute(b)); got != want {
			b.Fatalf("digest %x, want %x", got, want)
		}
	}
	b.Logf("%d entries; nodes by badge %v; digest %x", s.seq, badges, want[:8])
}
