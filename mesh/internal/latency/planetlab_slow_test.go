//go:build slow

package latency_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/market"
)

// A matrix holds the true round trips between all hosts.
type matrix [][]time.Duration

func loadPlanetLab(t *testing.T) (m matrix) {
	dir := os.Getenv("IDLEMESH_TESTDATA")
	if dir == "" {
		t.Skip("unavailable: planetlab-rtt-490.txt, because IDLEMESH_TESTDATA is not set")
	}
	b, err := os.ReadFile(filepath.Join(dir, "planetlab-rtt-490.txt"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		var row []time.Duration
		for field := range strings.FieldsSeq(line) {
			ms, err := strconv.ParseFloat(field, 64)
			if err != nil {
				t.Fatal(err)
			}
			row = append(row, time.Duration(ms*float64(time.Millisecond)))
		}
		m = append(m, row)
	}
	return m
}

// A lie returns the sample that a dishonest provider makes a gateway take, given the user's round trip to that gateway.
// It can be any value, because a provider can delay its QUIC acknowledgements or send them early. A liar cannot shorten
// a ping, and answers it at once because a delay would only cost it the job.
type lie func(user time.Duration) time.Duration

// A trial is one mesh drawn from the matrix. Its first providers are the liars.
type trial struct {
	rtt                        matrix
	gateways, providers, users []int
}

const (
	providers = 100
	liars     = 5
	meshes    = 40
	users     = 25 // per mesh
)

// samples returns what the gateways measure: their round trips to each other and to the providers.
func (x trial) samples(user int, lie lie) map[record.NodeID]latency.Samples {
	all := map[record.NodeID]latency.Samples{}
	for _, g := range x.gateways {
		s := latency.Samples{}
		for i, host := range slices.Concat(x.providers, x.gateways) {
			s[idOf(host)] = x.rtt[g][host]
			if i < liars && lie != nil {
				s[idOf(host)] = lie(x.rtt[user][g])
			}
		}
		all[idOf(g)] = s
	}
	return all
}

// choose ranks the providers, pings the best, and returns the winner of an auction in which all ask the same price. It
// also returns the provider that the coordinates alone would choose.
func (x trial) choose(t *testing.T, m *latency.Map, user int, beacon record.Ref) (winner, first int) {
	own, nearby := latency.Samples{}, &record.Nearby{}
	for _, g := range x.gateways {
		own[idOf(g)] = x.rtt[user][g]
	}
	var ids []record.NodeID
	var bids []market.Bid
	advert := record.Advert{Device: record.Device{Speed: 1000}, Ask: record.Credit / 10}
	for _, p := range x.providers {
		ids = append(ids, idOf(p))
		bids = append(bids, market.Bid{By: idOf(p), Device: advert.Device, Ask: advert.Ask})
	}
	ranked := m.Rank(own, ids)
	for _, e := range ranked[:latency.Pings] {
		ping := record.Span(x.rtt[user][hostOf(e.Node)] + time.Millisecond - 1)
		nearby.Nodes = append(nearby.Nodes, record.NodeRTT{Node: e.Node, RTT: ping})
	}
	task := market.Task{Nearby: nearby, Terms: record.Job{
		MaxPrice: record.Credit, MaxTotal: record.Credit, Needs: record.Needs{Near: idOf(x.gateways[0])},
	}}
	res, err := market.Decide([]market.Task{task}, bids,
		func(id record.NodeID) market.Candidate { return market.Candidate{ID: id, Advert: advert} },
		beacon, record.Params{Reserve: record.Credit})
	if err != nil || len(res.Awards) != 1 {
		t.Fatalf("the auction gave %+v, %v", res, err)
	}
	return hostOf(res.Awards[0].Bid.By), hostOf(ranked[0].Node)
}

// excess returns, sorted, how much farther than the nearest provider each user's choices are.
func excess(t *testing.T, rtt matrix, gateways int, lie lie) (chosen, unpinged []time.Duration) {
	hosts := rand.New(rand.NewPCG(26, uint64(gateways)))
	for range meshes {
		p := hosts.Perm(len(rtt))
		x, m := trial{rtt, p[:gateways], p[gateways:][:providers], p[gateways+providers:][:users]}, &latency.Map{}
		for i, user := range x.users {
			m = m.Update(x.samples(user, lie))
			winner, first := x.choose(t, m, user, record.Ref{1, byte(i)})
			nearest := rtt[user][winner]
			for _, p := range x.providers {
				nearest = min(nearest, rtt[user][p])
			}
			chosen, unpinged = append(chosen, rtt[user][winner]-nearest), append(unpinged, rtt[user][first]-nearest)
		}
	}
	slices.Sort(chosen)
	slices.Sort(unpinged)
	return chosen, unpinged
}

// Slow: It fits coordinates to the round trips among 490 hosts.
func TestPlanetLab(t *testing.T) {
	rtt := loadPlanetLab(t)
	for _, gateways := range []int{3, 10} {
		for _, tc := range []struct {
			name string
			lie  lie
		}{
			{"no liars", nil},
			{"liars seem beside every gateway", func(time.Duration) time.Duration { return time.Microsecond }},
			{"liars seem beside the user", func(user time.Duration) time.Duration { return user }},
		} {
			chosen, unpinged := excess(t, rtt, gateways, tc.lie)
			ms := func(list []time.Duration, percentile int) float64 {
				return list[len(list)*percentile/100].Seconds() * 1000
			}
			t.Logf("%2d gateways, %-32s median %.1f ms, p90 %.1f ms, p99 %.1f ms; without pings, median %.1f ms",
				gateways, tc.name+":", ms(chosen, 50), ms(chosen, 90), ms(chosen, 99), ms(unpinged, 50))
			if ms(chosen, 50) > 4 {
				t.Errorf("%d gateways, %s: the median excess is over 4 ms", gateways, tc.name)
			}
		}
	}
}
