package attest_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"idlemesh/gpu/device/challenge"
	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/internal/attest"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/market"
)

func TestChallengesFitHonestDevices(t *testing.T) {
	p := record.DefaultParams()
	for _, speed := range []uint32{0, 1, 2, 5, 1000, 9000, math.MaxUint32} {
		s := attest.SpeedTest(speed, p)
		took := attest.ComputeLimit(s, speed, p)
		if s.Validate() != nil || speed > 1 && attest.ShownSpeed(s, took, p) > speed/2 {
			t.Errorf("speed %d: %+v, whose limit of %v shows %d", speed, s, took, attest.ShownSpeed(s, took, p))
		}
	}
	for _, gib := range []uint64{2, 4, 8, 24, 80, 192} {
		vram := gib << 30
		s := attest.MemoryTest(vram)
		if s.Validate() != nil || attest.ShownMemory(s) < vram || s.Bytes() > vram-vram/16-256<<20 {
			t.Errorf("%d GiB: %+v takes %d bytes and shows %d", gib, s, s.Bytes(), attest.ShownMemory(s))
		}
		recompute := time.Duration(float64(s.Rows) * challenge.RowFLOP / float64(p.FLOPS) * 1e9)
		if limit := attest.ScanLimit(s, 1000, p); gib >= 24 && limit > recompute {
			t.Errorf("%d GiB: the limit is %v, and recomputing takes %v", gib, limit, recompute)
		}
	}
}

func TestWeigh(t *testing.T) {
	const at, big = 1_000_000, 24 << 30
	id, tests := record.NodeID{1}, record.BadgeParams{TestClaims: true}
	result := func(c record.Claim, s record.ClaimStatus, claimed, shown uint64, region string) []record.ClaimTest {
		return []record.ClaimTest{{Node: id, Claim: c, Status: s, Claimed: claimed, Shown: shown, Region: region}}
	}
	type doubts [3]market.Doubt // speed, memory and region
	const pending, unproven, disproved = market.Pending, market.Unproven, market.Disproved
	for name, tc := range map[string]struct {
		results []record.ClaimTest
		change  func(*attest.Subject, *record.BadgeParams, *record.Millis)
		want    doubts
	}{
		"untested": {want: doubts{pending, pending, unproven}},
		"speed shown": {results: result(record.ClaimSpeed, record.Consistent, 900, 700, ""),
			want: doubts{0, pending, unproven}},
		"speed raised": {results: result(record.ClaimSpeed, record.Consistent, 500, 500, ""),
			want: doubts{pending, pending, unproven}},
		"speed shaved": {results: result(record.ClaimSpeed, record.Refuted, 1001, 90, ""),
			want: doubts{disproved, pending, unproven}},
		"speed corrected": {results: result(record.ClaimSpeed, record.Refuted, 9000, 1000, ""),
			want: doubts{pending, pending, unproven}},
		"memory shown": {results: result(record.ClaimMemory, record.Consistent, big, big, ""),
			want: doubts{pending, 0, unproven}},
		"memory refuted": {results: result(record.ClaimMemory, record.Refuted, big, 0, ""),
			want: doubts{pending, disproved, unproven}},
		"region shown": {results: result(record.ClaimRegion, record.Consistent, 0, 0, "eu"),
			want: doubts{pending, pending, 0}},
		"region changed": {results: result(record.ClaimRegion, record.Consistent, 0, 0, "us"),
			want: doubts{pending, pending, unproven}},
		"expired": {result(record.ClaimMemory, record.Consistent, big, big, ""),
			func(_ *attest.Subject, _ *record.BadgeParams, now *record.Millis) { *now += badge.TestValidity },
			doubts{pending, pending, unproven}},
		"older release": {nil, func(s *attest.Subject, _ *record.BadgeParams, _ *record.Millis) { s.Answers = false },
			doubts{unproven, unproven, unproven}},
		"upgraded mesh": {result(record.ClaimRegion, record.Refuted, 0, 0, "eu"),
			func(_ *attest.Subject, p *record.BadgeParams, _ *record.Millis) { p.TestClaims = false },
			doubts{0, 0, disproved}},
	} {
		b := badge.New(record.Mesh{})
		b.Add(0, at, record.Summarize(id,
			record.Entry{Kind: record.TypeObservation, Observation: &record.Observation{Tests: tc.results}}))
		s, p, now := attest.Subject{Node: id, Answers: true}, tests, record.Millis(at)
		s.Advert = record.Advert{Region: "eu", Device: record.Device{Speed: 1000, VRAM: big}}
		if tc.change != nil {
			tc.change(&s, &p, &now)
		}
		if e := attest.Weigh(b, s, now, p); (doubts{e.Speed, e.Memory, e.Region}) != tc.want {
			t.Errorf("%s: %+v, want %v", name, e, tc.want)
		}
	}
}

func TestLocate(t *testing.T) {
	node, eu, us := record.NodeID{1}, record.NodeID{2}, record.NodeID{3}
	const ms = time.Millisecond
	for _, tc := range []struct {
		region     string
		toEU, toUS time.Duration // zero is no sample
		want       record.ClaimStatus
		known      bool
	}{
		{"eu-fr", 20 * ms, 150 * ms, record.Consistent, true},
		{"EU", 20 * ms, 0, record.Consistent, true},
		{"us-gov", 20 * ms, 150 * ms, record.Refuted, true},
		{"us-gov", 20 * ms, 0, record.Refuted, true},
		{"us-gov", 900 * ms, 900 * ms, record.Claimed, true},
		{"us-gov", 20 * ms, 80 * ms, record.Claimed, true},
		{"us-gov", 90 * ms, 0, record.Claimed, false},
		{"de", ms, 150 * ms, record.Claimed, false},
	} {
		got, known := attest.Locate(node, tc.region, []attest.Landmark{
			{ID: eu, Region: "eu-de", Samples: latency.Samples{node: tc.toEU, us: 140 * ms}},
			{ID: us, Region: "us-east", Samples: latency.Samples{node: tc.toUS, eu: 140 * ms}},
		})
		if got != tc.want || known != tc.known {
			t.Errorf("%+v: got %v, %v", tc, got, known)
		}
	}
}

// However slow its links are, a node within 100 ms of a gateway of its region is not refuted.
func TestDelayNeverRefutesARegion(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	point := func() complex128 { return complex(300*rng.Float64(), 300*rng.Float64()) }
	rtt := func(a, b complex128) time.Duration { return time.Duration(1e6 * math.Hypot(real(a-b), imag(a-b))) }
	for range 5000 {
		places := []complex128{point(), point(), point(), point()}
		at := places[0] + complex(70*rng.Float64(), 70*rng.Float64())
		var gateways []attest.Landmark
		for i, region := range []string{"eu", "eu", "us", "ap"} {
			g := attest.Landmark{ID: record.NodeID{2, byte(i)}, Region: region,
				Samples: latency.Samples{{1}: rtt(places[i], at) + time.Duration(rng.ExpFloat64()*1e8)}}
			for j, other := range places {
				g.Samples[record.NodeID{2, byte(j)}] = rtt(places[i], other)
			}
			gateways = append(gateways, g)
		}
		if got, _ := attest.Locate(record.NodeID{1}, "eu", gateways); got == record.Refuted {
			t.Fatalf("refuted with %+v", gateways)
		}
	}
}
