package fleet

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/market"
)

const (
	uptimeFile = "uptime"
	// maxUptimeNodes limits the providers of one period. The order book holds as many.
	maxUptimeNodes = 1 << 16
	// minUptime is the fewest minutes of a period that are reported, so that short-lived keys add nothing to the log.
	minUptime = 10
	// saveUptimeEvery is the number of minutes between saves, which is how many a crash can lose.
	saveUptimeEvery = 10
)

// An uptimeTable counts the minutes of one period for which each device was for sale.
type uptimeTable struct {
	Period  uint32          `cbor:"1,keyasint"`
	Nodes   []record.Uptime `cbor:"2,keyasint"` // set only while the table is saved or loaded
	minutes map[record.NodeID][]uint16
}

// sorted returns the nodes that were for sale for at least the given number of minutes.
func (t *uptimeTable) sorted(least uint16) (list []record.Uptime) {
	for _, id := range slices.SortedFunc(maps.Keys(t.minutes), compareIDs) {
		if u := (record.Uptime{Node: id, Minutes: t.minutes[id]}); u.Longest() >= least {
			list = append(list, u)
		}
	}
	return list
}

func compareIDs(a, b record.NodeID) int { return bytes.Compare(a[:], b[:]) }

// trackUptime samples the adverts once a minute and reports each finished period, until ctx is cancelled.
func (f *Service) trackUptime(ctx context.Context) {
	t := f.loadUptime()
	defer func() { f.saveUptime(t) }()
	for n := 1; delay.Sleep(ctx, time.Minute); n++ {
		if period := record.PeriodOf(f.env.Now()); period > t.Period {
			if f.reportUptime(ctx, t); ctx.Err() != nil {
				return
			}
			t = uptimeTable{Period: period, minutes: map[record.NodeID][]uint16{}}
		}
		if f.sampleUptime(t); n%saveUptimeEvery == 0 {
			f.saveUptime(t)
		}
	}
}

// sampleUptime counts a minute for each device that is for sale, of the providers that are connected to this gateway.
func (f *Service) sampleUptime(t uptimeTable) {
	now := f.env.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for id := range f.subjects {
		o := f.offers[id]
		if o.Expires <= now || !f.isUplink(o) || t.minutes[id] == nil && len(t.minutes) >= maxUptimeNodes {
			continue
		}
		for i, a := range o.adverts() {
			if !isOpen(a, now) || f.book.DeviceCandidate(now, id, i).Evidence.Excluded() {
				continue
			}
			minutes := append(t.minutes[id], make([]uint16, max(i+1-len(t.minutes[id]), 0))...)
			minutes[i] = min(minutes[i]+1, record.PeriodMinutes)
			t.minutes[id] = minutes
		}
	}
}

// reportUptime writes a finished period to the ledger, and then pays the rewards that it has earned.
func (f *Service) reportUptime(ctx context.Context, t uptimeTable) {
	list, page := t.sorted(minUptime), uint32(0)
	for nodes := range slices.Chunk(list, record.MaxUptimes) {
		err := f.env.Ledger.Write(ctx, record.Entry{
			Kind: record.TypeObservation, Idem: follower.Idem(fmt.Sprint("uptime ", t.Period, " ", page), record.Ref{}),
			Observation: &record.Observation{Period: t.Period, Page: page, Uptime: nodes},
		})
		if page++; err != nil && ctx.Err() == nil {
			f.env.Log.Warn("cannot record uptime", "period", t.Period, "err", err)
		}
	}
	var earners []record.NodeID
	f.withBook(func(b *market.Book) {
		for _, u := range list {
			if b.Params().Badges.UptimeShare > 0 && b.Candidate(f.env.Now(), u.Node).Standing.Filled > 0 {
				earners = append(earners, u.Node)
			}
		}
	})
	for nodes := range slices.Chunk(earners, record.MaxRewarded) {
		// The ledger rejects the entry if nothing is due, and a later one pays whatever this one did not.
		_, _ = f.env.Ledger.Append(ctx, record.Entry{Kind: record.TypeUptimeReward,
			Idem:         follower.Idem(fmt.Sprint("uptime reward ", t.Period), record.Ref(nodes[0])),
			UptimeReward: &record.UptimeReward{Nodes: nodes}})
	}
}

// loadUptime returns the saved table, or an empty one if there is no usable file.
func (f *Service) loadUptime() uptimeTable {
	var t uptimeTable
	if b, err := os.ReadFile(f.env.Path(uptimeFile)); err != nil || record.Decode(b, &t) != nil {
		t = uptimeTable{Period: record.PeriodOf(f.env.Now())}
	}
	t.minutes = map[record.NodeID][]uint16{}
	for _, u := range t.Nodes {
		t.minutes[u.Node] = u.Minutes
	}
	t.Nodes = nil
	return t
}

func (f *Service) saveUptime(t uptimeTable) {
	if t.Nodes = t.sorted(1); f.env.Dir == "" || len(t.Nodes) == 0 {
		return
	}
	b, err := record.Encode(t)
	if err == nil {
		err = env.WriteFile(f.env.Path(uptimeFile), b)
	}
	if err != nil {
		f.env.Log.Warn("cannot save providers' uptime; a restart would lose this period's", "err", err)
	}
}
