package claims

import (
	"context"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A fixture is a tester with fake providers. These refuse every challenge, unless they admit to too little memory.
type fixture struct {
	*Tester
	uuids    map[record.NodeID][]string
	known    Uniqueness
	capacity uint64        // the memory that providers admit to; zero refuses the challenge
	hold     chan struct{} // if it is not nil, challenges wait until it is closed

	seen       sync.Mutex
	challenged int
	limits     []uint32
	reports    []record.ClaimTest
}

func newFixture(t *testing.T) *fixture {
	f := new(fixture)
	f.Tester = NewTester(newEnv(t, env.Config{Open: f}), f, func(_ context.Context, t record.ClaimTest) {
		f.seen.Lock()
		defer f.seen.Unlock()
		f.reports = append(f.reports, t)
	})
	return f
}

func (f *fixture) AdvertSeq(record.NodeID) uint64 { return 1 }

func (f *fixture) Uniqueness(record.NodeID, int, record.Ref) Uniqueness { return f.known }

func (f *fixture) Open(ctx context.Context, to record.NodeID, _ string) (io.ReadWriteCloser, error) {
	m := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone | wire.Gateway }}
	wire.Handle(m, wire.Identify, func(context.Context, wire.Caller, wire.Ack) (wire.IdentifyReply, error) {
		return wire.IdentifyReply{UUIDs: f.uuids[to]}, nil
	})
	wire.Handle(m, wire.BeginChallenge, f.beginChallenge)
	wire.Handle(m, wire.LimitSpeed, func(_ context.Context, _ wire.Caller, q wire.SpeedLimit) (wire.Ack, error) {
		f.seen.Lock()
		defer f.seen.Unlock()
		f.limits = append(f.limits, q.Speed)
		return wire.Ack{}, nil
	})
	here, there := net.Pipe()
	go m.Serve(context.WithoutCancel(ctx), record.NodeID{}, there)
	return here, nil
}

func (f *fixture) beginChallenge(context.Context, wire.Caller, wire.ChallengeRequest) (wire.ChallengeReply, error) {
	f.seen.Lock()
	f.challenged++
	f.seen.Unlock()
	if f.hold != nil {
		<-f.hold
	}
	if f.capacity == 0 {
		return wire.ChallengeReply{}, wire.Refuse(wire.Unavailable, "busy")
	}
	return wire.ChallengeReply{Capacity: f.capacity}, nil
}

// run passes the snapshot to the tester once a second.
func (f *fixture) run(seconds int, s Snapshot) {
	s.Params = record.DefaultParams()
	s.Params.Badges.TestClaims = true
	for range seconds {
		s.Now = f.env.Now()
		f.StartDue(s)
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

// idleGPU returns a device of 24 GiB whose speed and memory are untested.
func idleGPU(node byte) Device {
	advert := record.Advert{
		Seq: 1, Slots: 1, Free: 1, Bench: new(record.Signed[record.Bench]),
		Device: record.Device{Speed: 1000, VRAM: 24 << 30},
	}
	evidence := market.Evidence{Speed: market.Pending, Memory: market.Pending}
	return Device{Open: true, ID: record.NodeID{node}, Advert: advert, Evidence: evidence}
}

// wantedBy returns a snapshot in which a job waits for each device.
func wantedBy(needs record.Needs, devices ...Device) (s Snapshot) {
	for _, d := range devices {
		s.Providers = append(s.Providers, Provider{ID: d.ID})
		s.Wanted = append(s.Wanted, Wanted{d, needs})
	}
	return s
}

func TestNewDeviceIsLeftToItsFirstJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, d := newFixture(t), idleGPU(1)
		s := Snapshot{Providers: []Provider{{ID: d.ID, Joined: f.env.Now(), Devices: []Device{d}}}}
		first := int(schedules[record.ClaimSpeed].first / 1000)
		f.run(first, s)
		if f.challenged != 0 {
			t.Fatalf("%d challenges within %d s of joining", f.challenged, first)
		}
		f.run(first/2+1, s)
		if f.challenged == 0 {
			t.Error("the device was never challenged")
		}
	})
}

func TestRefusedChallengesBackOffUntilTheProviderRejoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFixture(t), wantedBy(record.Needs{Model: "any"}, idleGPU(1))
		f.run(20, s)
		if f.challenged != 4 || len(f.reports) != 0 {
			t.Fatalf("%d challenges and %d reports, want only tries after 0, 2, 6 and 14 s", f.challenged, len(f.reports))
		}
		s.Providers[0].Joined = f.env.Now()
		f.run(1, s)
		if f.challenged != 5 {
			t.Error("the provider kept its backoff after it rejoined")
		}
		f.run(1, Snapshot{})
		if len(f.subjects) != 0 {
			t.Error("the provider is remembered after it left")
		}
	})
}

func TestChallengesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var devices []Device
		for i := range byte(2 * maxChallenges) {
			devices = append(devices, idleGPU(i))
		}
		f := newFixture(t)
		f.hold = make(chan struct{})
		f.run(3, wantedBy(record.Needs{Model: "any"}, devices...))
		close(f.hold)
		synctest.Wait()
		if f.challenged != maxChallenges || f.challenges != 0 {
			t.Errorf("%d challenges ran at once, want %d; %d never ended", f.challenged, maxChallenges, f.challenges)
		}
	})
}

func TestOverstatedMemoryIsRefuted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, d := newFixture(t), idleGPU(1)
		f.capacity = 8 << 30
		f.run(1, wantedBy(record.Needs{VRAM: 16 << 30}, d))
		want := record.ClaimTest{
			Node: d.ID, Claim: record.ClaimMemory, Status: record.Refuted, Claimed: 24 << 30, Shown: 8 << 30,
		}
		if !slices.Equal(f.reports, []record.ClaimTest{want}) {
			t.Errorf("reported %+v, want %+v", f.reports, want)
		}
	})
}

func TestSlowDeviceIsRefutedAfterItIgnoresEveryNotice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, s := newFixture(t), wantedBy(record.Needs{Model: "any"}, idleGPU(1))
		f.run(1, Snapshot{Providers: s.Providers})
		slow := f.subjects[s.Providers[0].ID].trial(0)
		slow.late, slow.shown = lateLimit, 400
		f.run(10, s)
		if !slices.Equal(f.limits, []uint32{400}) {
			t.Fatalf("the limits %v were sent, want one until there is a new advert", f.limits)
		}
		s.Wanted[0].Advert.Seq++
		f.run(noticeLimit, s)
		if len(f.limits) != noticeLimit || len(f.reports) != 1 || f.reports[0].Status != record.Refuted {
			t.Errorf("sent the limits %v and reported %+v", f.limits, f.reports)
		}
	})
}

func TestOneKeyAtATimeSellsADevice(t *testing.T) {
	claimant, seller := record.NodeID{1}, record.NodeID{2}
	for name, c := range map[string]struct {
		known     Uniqueness
		sellerHas []string
		want      record.ClaimStatus
	}{
		"new device":              {want: record.Consistent},
		"the seller has left":     {Uniqueness{Seller: seller}, []string{"GPU-1"}, record.Consistent},
		"the device has moved":    {Uniqueness{Seller: seller, Contested: true}, []string{"GPU-2"}, record.Consistent},
		"the seller still has it": {Uniqueness{Seller: seller, Contested: true}, []string{"GPU-1"}, record.Refuted},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.known, f.uuids = c.known, map[record.NodeID][]string{claimant: {"GPU-1"}, seller: c.sellerHas}
			f.run(5, Snapshot{Providers: []Provider{{ID: claimant, Devices: make([]Device, 1)}}})
			if len(f.reports) != 1 || f.reports[0].Status != c.want || f.reports[0].UUID != record.HashUUID("GPU-1") {
				t.Errorf("%s: reported %+v, want %v", name, f.reports, c.want)
			}
		})
	}
}

// batchSizes is a ledger that keeps the number of results in each entry.
type batchSizes []int

func (b *batchSizes) Write(_ context.Context, list ...record.Entry) error {
	*b = append(*b, len(list[0].Observation.Tests))
	return nil
}

func TestQueuedResultsShareAnEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written batchSizes
		r := NewReporter(&written, slog.New(slog.DiscardHandler))
		for range 3 {
			r.Report(t.Context(), record.ClaimTest{})
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r.Run(ctx)
		if !slices.Equal(written, batchSizes{3}) {
			t.Errorf("the entries have %v results, want one entry with 3", written)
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
