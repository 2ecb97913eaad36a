package uptime

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire/author"
)

// A fixture is the fleet and the ledger of a tracker.
type fixture struct {
	forSale map[record.NodeID]record.DeviceSet
	entries []record.Entry
}

var earner, newcomer, visitor = record.NodeID{1}, record.NodeID{2}, record.NodeID{3}

func (f *fixture) ForSale(record.Millis) map[record.NodeID]record.DeviceSet {
	return f.forSale
}

func (f *fixture) Earners(nodes []record.NodeID) []record.NodeID {
	return slices.DeleteFunc(nodes, func(id record.NodeID) bool { return id == newcomer })
}

func (f *fixture) Write(_ context.Context, list ...record.Entry) error {
	f.entries = append(f.entries, list...)
	return nil
}

func (f *fixture) Append(ctx context.Context, list ...record.Entry) (author.Position, error) {
	return author.Position{}, f.Write(ctx, list...)
}

// run starts a tracker while the given devices are for sale, and stops it after its last sample.
func (f *fixture) run(t *testing.T, e *env.Env, minutes int, forSale map[record.NodeID]record.DeviceSet) {
	f.forSale = forSale
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(minutes)*time.Minute+time.Second)
	defer cancel()
	New(e, f, f).Run(ctx)
}

// The clock of synctest starts at midnight, and so with a period.
func TestPeriodSurvivesRestartsAndIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, f := newEnv(t, env.Config{Dir: t.TempDir()}), new(fixture)
		period := record.PeriodOf(e.Now())
		f.run(t, e, minUptime-1, map[record.NodeID]record.DeviceSet{earner: record.DevicesOf(0, 2), visitor: 1})
		f.run(t, e, minUptime, map[record.NodeID]record.DeviceSet{earner: record.DevicesOf(2), newcomer: 1})
		if len(f.entries) != 0 {
			t.Fatalf("%d entries were written before the period ended", len(f.entries))
		}
		f.run(t, e, 2*record.PeriodMinutes, nil)
		if len(f.entries) != 2 {
			t.Fatalf("%d entries were written, want the period's minutes and its reward", len(f.entries))
		}
		want := []record.Uptime{
			{Node: earner, Minutes: []uint16{minUptime - 1, 0, 2*minUptime - 1}},
			{Node: newcomer, Minutes: []uint16{minUptime}},
		}
		if got := f.entries[0].Observation; got.Period != period || !reflect.DeepEqual(got.Uptime, want) {
			t.Errorf("reported %+v, want %+v for period %d", got, want, period)
		}
		if got := f.entries[1].UptimeReward.Nodes; !slices.Equal(got, []record.NodeID{earner}) {
			t.Errorf("rewarded %v, want only %v", got, earner)
		}
	})
}

func TestDamagedFileStartsAnEmptyPeriod(t *testing.T) {
	e := newEnv(t, env.Config{Dir: t.TempDir()})
	if err := env.WriteFile(e.Path(uptimeFile), []byte("nonsense")); err != nil {
		t.Fatal(err)
	}
	if got := New(e, nil, nil).load(); len(got.minutes) != 0 || got.Period == 0 {
		t.Errorf("loaded %+v", got)
	}
}

func TestFullTableCountsOnlyKnownNodes(t *testing.T) {
	full := table{minutes: map[record.NodeID][]uint16{earner: {record.PeriodMinutes, 5}}}
	for i := 0; len(full.minutes) < maxUptimeNodes; i++ {
		full.minutes[record.NodeID{9, byte(i), byte(i >> 8)}] = []uint16{1}
	}
	f := &fixture{forSale: map[record.NodeID]record.DeviceSet{earner: record.DevicesOf(0, 1), newcomer: 1}}
	New(newEnv(t, env.Config{}), f, f).sample(full)
	if !slices.Equal(full.minutes[earner], []uint16{record.PeriodMinutes, 6}) || full.minutes[newcomer] != nil {
		t.Errorf("the known node has %v minutes, and the new one %v", full.minutes[earner], full.minutes[newcomer])
	}
}

// newEnv returns the environment of a gateway whose background work ends with the test.
func newEnv(t *testing.T, c env.Config) *env.Env {
	t.Helper()
	key, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	c.Key, c.Now, c.Log = key, time.Now, slog.New(slog.DiscardHandler)
	e, err := env.New(c, nil)
	if err != nil {
		t.Fatal(err)
	}
	e.Work.Open(t.Context())
	t.Cleanup(e.Work.Close)
	return e
}
