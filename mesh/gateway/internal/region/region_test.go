package region

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/latency"
)

var (
	europe, america = record.PublicKey{1}, record.PublicKey{2}
	provider        = record.NodeID{3}
)

// A fixture is a locator in a mesh with one gateway in Europe and one in America. It acts as the fleet and the ledger.
type fixture struct {
	*Locator
	samples  map[record.NodeID]latency.Samples
	onGather func()
	last     badge.Test
	reports  []record.ClaimTest
	weighed  int
}

func newFixture(t *testing.T) *fixture {
	members := record.Membership{Gateways: []record.Gateway{{Key: europe, Region: "eu"}, {Key: america, Region: "us"}}}
	f := &fixture{onGather: func() {}}
	f.Locator = New(newEnv(t, env.Config{Mesh: record.Mesh{}.WithMembers(members, 0)}), Config{
		Providers: f, Samples: f,
		Report: func(_ context.Context, t record.ClaimTest) { f.reports = append(f.reports, t) },
	})
	return f
}

func (f *fixture) LastTest(record.NodeID, int, record.Claim) badge.Test { return f.last }

func (f *fixture) Reweigh(record.NodeID, record.Millis) { f.weighed++ }

func (f *fixture) Gather(context.Context, map[record.NodeID]latency.Samples) map[record.NodeID]latency.Samples {
	f.onGather()
	return f.samples
}

// placeInEurope gives the gateways the samples of a provider that is next to the European one.
func (f *fixture) placeInEurope() {
	f.samples = map[record.NodeID]latency.Samples{
		europe.ID(): {provider: 5 * time.Millisecond, america.ID(): 150 * time.Millisecond},
	}
}

// run starts what is due once a second.
func (f *fixture) run(seconds int) {
	for range seconds {
		f.StartDue(f.env.Now())
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

func TestVerdictIsReportedUntilTheLedgerHasIt(t *testing.T) {
	for region, want := range map[string]record.ClaimStatus{"eu-de": record.Consistent, "us-east": record.Refuted} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.placeInEurope()
			f.Track(provider, region)
			f.run(20)
			if len(f.reports) < locateTries || f.reports[0].Status != want || !f.Track(provider, region) {
				t.Fatalf("%s: reported %+v, want %v repeatedly while jobs wait", region, f.reports, want)
			}
			f.last, f.reports = badge.Test{ClaimTest: f.reports[0], At: f.env.Now()}, nil
			f.run(20)
			if pending := f.Track(provider, region); pending || len(f.reports) != 0 {
				t.Errorf("%s: with the result in the ledger, reported %+v; jobs wait: %v", region, f.reports, pending)
			}
		})
	}
}

func TestUnmeasuredProviderIsRetriedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.Track(provider, "eu-de")
		f.run(30)
		if f.weighed != 4 || len(f.reports) != 0 {
			t.Errorf("%d attempts and %d reports, want only attempts after 0, 2, 6 and 14 s", f.weighed, len(f.reports))
		}
		if f.Track(provider, "eu-de") || !f.Track(provider, "eu-fr") {
			t.Error("want jobs to stop waiting after the attempts, and to wait again for a new region")
		}
	})
}

func TestRegionWithoutAGatewayIsNotJudged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.onGather = func() { t.Error("the gateways exchanged samples") }
		if f.Track(provider, "ap-jp") || f.Track(record.NodeID{4}, "") {
			t.Error("jobs wait for a verdict that cannot come")
		}
		f.run(5)
	})
}

func TestProviderThatLeavesDuringAnExchangeIsNotWeighed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.Track(provider, "eu-de")
		f.onGather = func() { f.Forget(provider) }
		f.run(5)
		if f.weighed != 0 || len(f.claims) != 0 {
			t.Errorf("it was weighed %d times, and %d claims remain", f.weighed, len(f.claims))
		}
	})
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
