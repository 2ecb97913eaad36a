package badge_test

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
)

const day = 86_400_000

func key(name string) ed25519.PrivateKey {
	seed := sha256.Sum256([]byte(name))
	return ed25519.NewKeyFromSeed(seed[:])
}

func public(k ed25519.PrivateKey) record.PublicKey {
	return record.PublicKey(k.Public().(ed25519.PublicKey))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var (
	gateway = public(key("gateway")).ID()
	node    = public(key("node")).ID()
	mesh    = record.Mesh{Gateways: []record.Member{{Key: public(key("gateway"))}},
		Params: record.ParamsAt(record.LatestLevel)}
)

// A history builds a log of summaries and applies it to a Book.
type history struct {
	*badge.Book
	now record.Millis
	log []func(*badge.Book)
}

func newHistory() *history { return &history{Book: badge.New(mesh), now: 20_000 * day} }

func (h *history) add(s record.Summary) {
	index, at := uint64(len(h.log)), h.now
	h.log = append(h.log, func(b *badge.Book) { b.Add(index, at, s) })
	h.Add(index, at, s)
}

func (h *history) post(by record.NodeID, e record.Entry) { h.add(record.Summarize(by, e)) }

func tenant(n int) record.NodeID { return record.NodeID{1, byte(n)} }

// task adds a job with one lease, which ends with the given entry, and returns the lease.
func (h *history) task(tenant record.NodeID, end record.Summary) record.Ref {
	ref := record.Ref(sha256.Sum256(fmt.Append(nil, len(h.log))))
	h.add(record.Summary{Kind: record.TypeJob, Author: gateway, Job: ref, Party: tenant})
	h.add(record.Summary{Kind: record.TypeLease, Author: gateway, Job: ref, Lease: ref, Party: node})
	end.Job, end.Lease, end.Last = ref, ref, true
	h.add(end)
	return ref
}

var finished = record.Summary{Kind: record.TypeSettle, Author: gateway, End: record.Exited, Paid: record.Credit / 10}

func (h *history) checked(tenant record.NodeID, tasks int, result record.CheckResult) (last record.Ref) {
	for range tasks {
		last = h.task(tenant, finished)
		h.add(record.Summary{Kind: record.TypeCheck, Author: gateway, Lease: last, Result: result})
	}
	return last
}

func (h *history) observe(o record.Observation) {
	h.post(gateway, record.Entry{Kind: record.TypeObservation, Observation: &o})
}

func (h *history) tested(c record.Claim, s record.ClaimStatus) {
	h.observe(record.Observation{Tests: []record.ClaimTest{{Node: node, Claim: c, Status: s}}})
}

// online lets some days pass, in which the node is for sale and passes its speed challenge.
func (h *history) online(days int) {
	for range 4 * days {
		h.now += record.UptimePeriod
		for _, minutes := range []uint16{360, 100} { // Two gateways report each period.
			h.observe(record.Observation{Period: record.PeriodOf(h.now) - 1,
				Uptime: []record.Uptime{{Node: node, Minutes: []uint16{0, minutes}}}})
		}
	}
	h.tested(record.ClaimSpeed, record.Consistent)
}

func (h *history) own(owner record.NodeID) {
	consent := must(record.Sign(key("node"), record.Owned{Owner: owner}))
	h.post(owner, record.Entry{Kind: record.TypeOwn, Own: &record.Own{Node: &consent}})
}

func (h *history) want(t *testing.T, b record.Badge, missing ...string) badge.Standing {
	t.Helper()
	s := h.Standing(node, h.now)
	var got []string
	for _, gap := range s.Missing {
		got = append(got, gap.What)
	}
	if s.Badge != b || h.Badge(node, h.now) != b || missing != nil && !slices.Equal(got, missing) {
		t.Errorf("badge %v lacks %v, want %v and %v: %+v", s.Badge, got, b, missing, s)
	}
	return s
}

func TestBadgesAreEarnedAndLost(t *testing.T) {
	h := newHistory()
	h.want(t, record.NoBadge, "speed_tests", "checks_passed", "reliability_ppm")
	h.checked(tenant(1), 10, record.CheckPassed)
	h.want(t, record.NoBadge, "speed_tests")
	h.online(0)
	h.want(t, record.VerifiedBadge, "checks_passed", "tasks_finished", "reliability_ppm", "paid_ucr", "uptime_hours",
		"age_days")
	h.online(7)
	for i := range 3 {
		h.checked(tenant(i), 20, record.CheckClose)
	}
	if s := h.want(t, record.SilverBadge); s.UptimeHours != 7*24 {
		t.Errorf("uptime of %d hours", s.UptimeHours)
	}
	h.online(40)
	for i := range 11 {
		h.checked(tenant(i), 20, record.CheckPassed)
	}
	if s := h.want(t, record.GoldBadge); s.UptimeHours != 30*24 || len(s.Missing) > 0 {
		t.Errorf("%+v", s)
	}
	h.tested(record.ClaimMemory, record.Refuted)
	h.want(t, record.NoBadge, "claim_memory")
	h.tested(record.ClaimMemory, record.Consistent)
	lease := h.checked(tenant(1), 1, record.CheckFailed)
	h.post(node, record.Entry{Kind: record.TypeRuling, Ruling: &record.Ruling{Lease: lease, Verdict: record.Upheld}})
	h.want(t, record.NoBadge, "days_without_finding")
	h.post(node, record.Entry{Kind: record.TypeRuling, Ruling: &record.Ruling{Lease: lease, Verdict: record.Dismissed}})
	h.want(t, record.GoldBadge)
	h.now += 31 * day
	if s := h.want(t, record.NoBadge, "speed_tests"); s.UptimeHours != 0 {
		t.Errorf("uptime of %d hours after a month away", s.UptimeHours)
	}
}

func TestOneTenantIsCapped(t *testing.T) {
	h := newHistory()
	h.checked(tenant(1), 1000, record.CheckPassed)
	h.online(31)
	if h.want(t, record.VerifiedBadge).Tasks != 20 {
		t.Error("more than 20 tasks count")
	}
	for i := range 10 {
		h.checked(tenant(2+i), 20, record.CheckPassed)
	}
	for range 1000 {
		h.task(tenant(99), record.Summary{Kind: record.TypeCut, Author: gateway})
	}
	if s := h.Standing(node, h.now); s.Reliability < 880_000 || s.Reliability > 920_000 {
		t.Errorf("one tenant's lost tasks leave a reliability of %d ppm", s.Reliability)
	}
}

func TestWhatCountsForNothing(t *testing.T) {
	for name, build := range map[string]func(*history){
		"the node's own key": func(h *history) { h.checked(node, 20, record.CheckPassed) },
		"its owner":          func(h *history) { h.own(tenant(1)); h.checked(tenant(1), 20, record.CheckPassed) },
		"its later owner":    func(h *history) { h.checked(tenant(1), 20, record.CheckPassed); h.own(tenant(1)) },
		"a preemption": func(h *history) {
			h.task(tenant(1), record.Summary{Kind: record.TypeCut, Author: gateway, Preempted: true})
		},
		"a cut by the tenant": func(h *history) {
			h.task(tenant(1),
				record.Summary{Kind: record.TypeCut, Author: tenant(1)})
		},
		"a job without a gateway": func(h *history) {
			h.add(record.Summary{Kind: record.TypeJob, Author: tenant(1), Party: tenant(1)})
			h.add(record.Summary{Kind: record.TypeLease, Author: tenant(1), Party: node})
			h.add(finished)
		},
	} {
		h := newHistory()
		build(h)
		if s := h.Standing(node, h.now); s.Tasks+s.Checks != 0 || s.Tenants != 0 || s.Paid != 0 {
			t.Errorf("%s: %+v", name, s)
		}
	}
}

func TestEndorsement(t *testing.T) {
	h := newHistory()
	vouch := func(b record.Badge) {
		h.now++
		h.post(gateway, record.Entry{Kind: record.TypeEndorsement,
			Endorsement: &record.Endorsement{Node: node, Badge: b, Until: h.now + day}})
		h.want(t, b)
	}
	vouch(record.GoldBadge)
	vouch(record.NoBadge)
	for _, end := range []func(){
		func() { h.now += day },
		func() { h.checked(tenant(1), 1, record.CheckFailed) },
		func() { h.tested(record.ClaimRegion, record.Refuted) },
	} {
		vouch(record.SilverBadge)
		end()
		h.want(t, record.NoBadge)
	}
}

// A Book that is saved and restored at any entry ends with the same bits as one that read the log at once.
func TestRestoredBookAgrees(t *testing.T) {
	for seed := range uint64(30) {
		rng, h := rand.New(rand.NewPCG(seed, 0)), newHistory()
		for range 40 {
			who := tenant(rng.IntN(5))
			switch rng.IntN(8) {
			case 0:
				h.online(rng.IntN(9))
			case 1:
				h.own(who)
			default:
				h.checked(who, rng.IntN(12), []record.CheckResult{1, 1, 1, 2, 3, 4}[rng.IntN(6)])
			}
		}
		saved, restored := badge.New(mesh), badge.New(mesh)
		for _, add := range h.log[:rng.IntN(len(h.log))] {
			add(saved)
		}
		cache := must(saved.MarshalBinary())
		if badge.New(mesh).UnmarshalBinary(cache[:len(cache)-1]) == nil {
			t.Error("a truncated cache was accepted")
		}
		if err := restored.UnmarshalBinary(cache); err != nil {
			t.Fatal(err)
		}
		for _, add := range h.log {
			add(restored)
		}
		if got, want := restored.Standing(node, h.now), h.Standing(node, h.now); !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: %+v, want %+v", seed, got, want)
		}
	}
}
