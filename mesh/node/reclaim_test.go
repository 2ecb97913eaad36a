package node_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// A fakeSensor returns the reading that the test has set.
type fakeSensor struct {
	mu      sync.Mutex
	reading policy.SensorReading
	err     error
}

func (s *fakeSensor) Read([]int) (policy.SensorReading, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reading, s.err
}

func (s *fakeSensor) set(x policy.SensorReading, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading, s.err = x, err
}

// When the owner starts a process on the device, running tasks must stop before the deadline for returning the
// device, and move to another provider. The device goes back on sale after a cooldown.
func TestOwnerReclaimsDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheap, sensorStub := seller(10, 0), &fakeSensor{}
		cheap.Config.Sensor = sensorStub
		m := meshtest.New(t, cheap, seller(20, 0))
		c, node := m.FundedClient(), m.Client(m.Tenant, cheap)
		state := func() string {
			s, err := node.Status(t.Context(), cheap.Key.ID())
			if err != nil {
				t.Fatal(err)
			}
			return s.Offer.State
		}
		job := submit(t, c, steps(30))
		until(t, c, job, wire.Progress)
		sensorStub.set(policy.SensorReading{Processes: 1}, nil)
		begin := time.Now()
		lost := first(until(t, c, job, wire.Lost), wire.Lost)
		if d := time.Since(begin); lost.Node != cheap.Key.ID() || d > policy.HandBack.Duration() {
			t.Errorf("lost by %s after %v", lost.Node.Short(), d)
		}
		settled := first(until(t, c, job, wire.Ended), wire.Settled)
		if settled.Node != m.Sellers[1].Key.ID() || settled.Price == 0 {
			t.Errorf("settled %+v", settled)
		}
		interim := interimOf(t, c, job).Voucher.Value.Amount
		if interim == 0 {
			t.Error("the work before the reclaim was not paid")
		}
		checkBalances(t, m, c, interim+settled.Price,
			map[*meshtest.Node]record.Amount{cheap: interim, m.Sellers[1]: settled.Price})
		// A sensor error does not count as owner activity.
		sensorStub.set(policy.SensorReading{}, errors.New("the driver is being updated"))
		time.Sleep(178 * time.Second)
		if s := state(); s != "reclaimed" {
			t.Errorf("state is %s during the cooldown, want reclaimed", s)
		}
		time.Sleep(4 * time.Second)
		if s := state(); s != "free" {
			t.Errorf("state is %s after the cooldown, want free", s)
		}
		m.Verify()
	})
}

// Only the operator can pause a provider, and the pause takes effect immediately. If no other provider is available,
// a job waits until the paused one resumes.
func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, one := meshtest.NewKey(t), seller(10, 0)
		one.Config.Operator = owner.ID()
		m := meshtest.New(t, one)
		c, owners, other := m.FundedClient(), m.Client(owner, one), m.Client(meshtest.NewKey(t), one)
		job := submit(t, c, steps(30))
		until(t, c, job, wire.Progress)
		_, err := other.Wish(t.Context(), one.Key.ID(), uint8(policy.Pause))
		denied(t, "pauses a node", err)
		begin := time.Now()
		o, err := owners.Wish(t.Context(), one.Key.ID(), uint8(policy.Pause))
		if err != nil || o.State != "reclaimed" || o.Why == "" || o.Leases != 0 || o.Open ||
			time.Since(begin) > time.Second {
			t.Errorf("paused: %+v, %v after %v", o, err, time.Since(begin))
		}
		until(t, c, job, wire.Lost)
		time.Sleep(5 * time.Minute)
		if o, err := owners.Wish(t.Context(), one.Key.ID(), uint8(policy.Sell)); err != nil ||
			o.State != "free" || !o.Open {
			t.Errorf("resumed: %+v, %v", o, err)
		}
		settled := first(until(t, c, job, wire.Ended), wire.Settled)
		if settled.Node != one.Key.ID() || settled.Attempt != 2 {
			t.Errorf("settled %+v", settled)
		}
		paid := interimOf(t, c, job).Voucher.Value.Amount + settled.Price
		checkBalances(t, m, c, paid, map[*meshtest.Node]record.Amount{one: paid})
		m.Verify()
	})
}

func TestOnlyResumingEndsAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, one := meshtest.NewKey(t), seller(10, 0)
		one.Config.Operator = owner.ID()
		one.Config.PauseFile = filepath.Join(t.TempDir(), "paused")
		m := meshtest.New(t, one)
		for i, step := range []struct {
			command policy.OwnerCommand
			want    string
		}{{policy.Drain, "free"}, {policy.Pause, "reclaimed"}, {policy.Drain, "reclaimed"}, {policy.Sell, "free"}} {
			orFatal(m.Client(owner, one).Wish(t.Context(), one.Key.ID(), uint8(step.command)))(t)
			one.Crash()
			one.Restart()
			time.Sleep(5 * time.Second)
			if o := orFatal(m.Client(owner, one).Status(t.Context(), one.Key.ID()))(t).Offer; o.State != step.want {
				t.Errorf("step %d: the device is %s after a restart, want %s", i, o.State, step.want)
			}
		}

		// A pause that cannot be saved still takes the device back.
		if err := os.Mkdir(one.Config.PauseFile, 0o700); err != nil {
			t.Fatal(err)
		}
		c := m.Client(owner, one)
		_, err := c.Wish(t.Context(), one.Key.ID(), uint8(policy.Pause))
		o := orFatal(c.Status(t.Context(), one.Key.ID()))(t).Offer
		if o.State != "reclaimed" || !strings.Contains(fmt.Sprint(err), "until the node restarts") {
			t.Errorf("the device is %s, and the pause gave %v", o.State, err)
		}
	})
}

// A draining provider finishes its running tasks and accepts no new ones.
func TestDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, cheap := meshtest.NewKey(t), seller(10, 0)
		cheap.Config.Operator = owner.ID()
		m := meshtest.New(t, cheap, seller(20, 0))
		c, owners := m.FundedClient(), m.Client(owner, cheap)
		runs := submit(t, c, steps(30))
		until(t, c, runs, wire.Progress)
		if o, err := owners.Wish(t.Context(), cheap.Key.ID(), uint8(policy.Drain)); err != nil ||
			o.State != "draining" || o.Leases != 1 {
			t.Errorf("drains: %+v, %v", o, err)
		}
		if now := first(until(t, c, submit(t, c, steps(1)), wire.Leased),
			wire.Leased); now.Node != m.Sellers[1].Key.ID() {
			t.Error("a draining provider got a new lease")
		}
		if settled := first(until(t, c, runs, wire.Ended), wire.Settled); settled.Node != cheap.Key.ID() ||
			settled.Attempt != 1 {
			t.Errorf("the running task was settled as %+v", settled)
		}
		m.Verify()
	})
}
