// Package uptime measures for how long providers' devices are for sale, writes each period's minutes to the ledger, and
// pays the rewards that they have earned.
//
// All state belongs to the goroutine that calls Tracker.Run.
package uptime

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
	"idlemesh/mesh/wire/author"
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

// Providers is what the tracker needs from the fleet.
type Providers interface {
	// ForSale returns the devices that are for sale, of the providers that stay connected to this gateway.
	ForSale(now record.Millis) map[record.NodeID]record.DeviceSet
	// Earners returns those of the nodes that may be due a reward.
	Earners(nodes []record.NodeID) []record.NodeID
}

// Ledger writes the gateway's entries. Write retries while the keepers are unavailable, and Append does not.
type Ledger interface {
	Write(context.Context, ...record.Entry) error
	Append(context.Context, ...record.Entry) (author.Position, error)
}

// A Tracker measures uptime for one gateway.
type Tracker struct {
	env       *env.Env
	ledger    Ledger
	providers Providers
}

// New returns a tracker that continues the period saved in the gateway's directory.
func New(e *env.Env, ledger Ledger, providers Providers) *Tracker {
	return &Tracker{env: e, ledger: ledger, providers: providers}
}

// A table counts the minutes of one period for which each device was for sale.
type table struct {
	Period  uint32          `cbor:"1,keyasint"`
	Nodes   []record.Uptime `cbor:"2,keyasint"` // set only while the table is saved or loaded
	minutes map[record.NodeID][]uint16
}

// sorted returns the nodes that were for sale for at least the given number of minutes.
func (t *table) sorted(least uint16) (list []record.Uptime) {
	for _, id := range slices.SortedFunc(maps.Keys(t.minutes), compareIDs) {
		if u := (record.Uptime{Node: id, Minutes: t.minutes[id]}); u.Longest() >= least {
			list = append(list, u)
		}
	}
	return list
}

func compareIDs(a, b record.NodeID) int { return bytes.Compare(a[:], b[:]) }

// Run samples the adverts once a minute and reports each finished period, until ctx is cancelled.
func (k *Tracker) Run(ctx context.Context) {
	t := k.load()
	defer func() { k.save(t) }()
	for n := 1; delay.Sleep(ctx, time.Minute); n++ {
		if period := record.PeriodOf(k.env.Now()); period > t.Period {
			k.report(ctx, t)
			if ctx.Err() != nil {
				return
			}
			t = table{Period: period, minutes: map[record.NodeID][]uint16{}}
		}
		k.sample(t)
		if n%saveUptimeEvery == 0 {
			k.save(t)
		}
	}
}

// sample counts a minute for each device that is for sale.
func (k *Tracker) sample(t table) {
	for id, devices := range k.providers.ForSale(k.env.Now()) {
		if t.minutes[id] == nil && len(t.minutes) >= maxUptimeNodes {
			continue
		}
		for i := range devices.All() {
			minutes := append(t.minutes[id], make([]uint16, max(i+1-len(t.minutes[id]), 0))...)
			minutes[i] = min(minutes[i]+1, record.PeriodMinutes)
			t.minutes[id] = minutes
		}
	}
}

// report writes a finished period to the ledger, and then pays the rewards that it has earned.
func (k *Tracker) report(ctx context.Context, t table) {
	list, page := t.sorted(minUptime), uint32(0)
	for nodes := range slices.Chunk(list, record.MaxUptimes) {
		err := k.ledger.Write(ctx, record.Entry{
			Kind: record.TypeObservation, Idem: follower.Idem(fmt.Sprint("uptime ", t.Period, " ", page), record.Ref{}),
			Observation: &record.Observation{Period: t.Period, Page: page, Uptime: nodes},
		})
		page++
		if err != nil && ctx.Err() == nil {
			k.env.Log.Warn("cannot record uptime", "period", t.Period, "err", err)
		}
	}
	reported := make([]record.NodeID, len(list))
	for i, u := range list {
		reported[i] = u.Node
	}
	for nodes := range slices.Chunk(k.providers.Earners(reported), record.MaxRewarded) {
		// The ledger rejects the entry if nothing is due, and a later one pays whatever this one did not.
		_, _ = k.ledger.Append(ctx, record.Entry{Kind: record.TypeUptimeReward,
			Idem:         follower.Idem(fmt.Sprint("uptime reward ", t.Period), record.Ref(nodes[0])),
			UptimeReward: &record.UptimeReward{Nodes: nodes}})
	}
}

// load returns the saved table, or an empty one if there is no usable file.
func (k *Tracker) load() table {
	var t table
	if b, err := os.ReadFile(k.env.Path(uptimeFile)); err != nil || record.Decode(b, &t) != nil {
		t = table{Period: record.PeriodOf(k.env.Now())}
	}
	t.minutes = map[record.NodeID][]uint16{}
	for _, u := range t.Nodes {
		t.minutes[u.Node] = u.Minutes
	}
	t.Nodes = nil
	return t
}

// save writes the period's uptime to disk, so that it survives a restart. It only logs a failure.
func (k *Tracker) save(t table) {
	if t.Nodes = t.sorted(1); k.env.Dir == "" || len(t.Nodes) == 0 {
		return
	}
	b, err := record.Encode(t)
	if err == nil {
		err = env.WriteFile(k.env.Path(uptimeFile), b)
	}
	if err != nil {
		k.env.Log.Warn("cannot save providers' uptime; a restart would lose this period's", "err", err)
	}
}
