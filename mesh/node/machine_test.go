package node_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// machineMemory is the RAM of a fakeMachine, of which a CPU sells 128 MiB.
const machineMemory = 256 << 20

// A fakeMachine is a provider.Machine whose owner's use a test sets.
type fakeMachine struct {
	ownerMemory atomic.Uint64
	ownerIsBusy atomic.Bool
}

func (m *fakeMachine) Memory() policy.HostMemory {
	return policy.HostMemory{Total: machineMemory, Available: machineMemory - m.ownerMemory.Load()}
}

func (m *fakeMachine) CPU([]int) provider.CPUUse {
	if m.ownerIsBusy.Load() {
		return provider.CPUUse{Ran: 3 * time.Millisecond, Runnable: 1}
	}
	return provider.CPUUse{Ran: time.Second, Runnable: 1}
}

func onMachine(n *meshtest.Node) *fakeMachine {
	m := new(fakeMachine)
	n.Config.Machine = m
	return m
}

// holding returns a job that holds some device memory for some seconds without stating that need, and what it prints.
func holding(bytes, seconds int) (client.Request, string) {
	p, prints := meshtest.Adder(seconds, 1)
	p.Pause, p.Padding = time.Second, bytes
	return client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price, Retries: 1}, prints
}

func TestTenantsShareHalfOfTheMachinesMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := cpuSeller(1, nil)
		onMachine(p)
		m := checkedMesh(t, 1, 1, p)
		older := m.FundedClient()
		newer := otherTenant(t, m, older)
		long, _ := holding(80<<20, 20)
		longJob := submit(t, older, long)
		until(t, older, longJob, wire.Leased)
		time.Sleep(2 * time.Second)
		if offers := orFatal(older.Offers(t.Context(), long))(t); offers[0].Device.VRAM != machineMemory/2 {
			t.Errorf("the offers are %+v", offers)
		}

		// The second job has one retry, so it finishes only if it waits for the memory after its preemption.
		short, right := holding(80<<20, 2)
		all, printed, _ := outcomeOf(t, newer, submit(t, newer, short))
		if first(all, wire.Settled).Attempt != 2 || printed != right {
			t.Errorf("the newer job's events are %+v", all)
		}
		if all = until(t, older, longJob, wire.Ended); first(all, wire.Settled).Attempt != 1 {
			t.Errorf("the older job's events are %+v", all)
		}
		if isSuspended(t, older, p) {
			t.Error("the provider is suspended")
		}
		m.Verify()
	})
}

func TestMemoryOfEachTenantIsKeptIfTheOwnerHasSetIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := cpuSeller(1, nil)
		p.Config.Workers.CPUMemory = 200 << 20
		onMachine(p).ownerMemory.Store(machineMemory)
		m := checkedMesh(t, 1, 1, p)
		c := m.FundedClient()
		r, right := holding(150<<20, 3)
		if all, printed, _ := outcomeOf(t, c, submit(t, c, r)); printed != right || first(all, wire.Settled).Attempt != 1 {
			t.Errorf("events: %+v", all)
		}
	})
}

func TestLimitOnMemoryChangesWithoutARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := cpuSeller(1, nil)
		onMachine(p)
		m := checkedMesh(t, 1, 1, p)
		c := m.FundedClient()
		larger := p.Config.Policy
		larger.Limits.Memory = 200 << 20
		p.Sell(larger)
		time.Sleep(10 * time.Second)
		r, right := holding(150<<20, 1)
		r.Needs.VRAM = 160 << 20
		if all, printed, _ := outcomeOf(t, c, submit(t, c, r)); printed != right {
			t.Errorf("events: %+v", all)
		}
	})
}

// The task continues on the same node once the owner is done, and no check finds fault with that node.
func TestYieldingToTheOwnerCostsAProviderNothing(t *testing.T) {
	for why, tc := range map[string]struct {
		setBusy func(m *fakeMachine, busy bool)
		within  time.Duration
	}{
		"needs the machine's memory": {func(m *fakeMachine, busy bool) {
			m.ownerMemory.Store(0)
			if busy {
				m.ownerMemory.Store(machineMemory - 1<<20)
			}
		}, policy.HandBack.Duration()},
		"almost no CPU time": {func(m *fakeMachine, busy bool) { m.ownerIsBusy.Store(busy) }, 5 * time.Minute},
	} {
		t.Run(why, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := cpuSeller(1, nil)
				machine := onMachine(p)
				m := checkedMesh(t, 1, 1, p)
				c := m.FundedClient()
				r, right := adding(30, 1, 10*time.Second)
				job := submit(t, c, r)
				time.Sleep(30 * time.Second)
				tc.setBusy(machine, true)
				begin := time.Now()
				until(t, c, job, wire.Lost)
				status := orFatal(m.Client(p.Key, p).Status(t.Context(), p.Key.ID()))(t)
				if took := time.Since(begin); !strings.Contains(status.Offer.Why, why) || took > tc.within {
					t.Errorf("the task was lost after %v, and the offer is %+v", took, status.Offer)
				}
				tc.setBusy(machine, false)
				all, printed, checks := outcomeOf(t, c, job)
				if printed != right || isSuspended(t, c, p) || len(checks) == 0 {
					t.Errorf("the events are %+v, and the checks %+v", all, checks)
				}
				for _, check := range checks {
					if check.Result != record.CheckPassed {
						t.Errorf("a check has found %+v", check)
					}
				}
				m.Verify()
			})
		})
	}
}

// Without the owner's work, such a GPU is suspended; see TestSlowTaskMoves.
func TestDeviceThatItsOwnerSlowsDownIsNotSuspended(t *testing.T) {
	for name, isCPU := range map[string]bool{"a CPU's task moves": true, "a GPU's task stays": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				slow := func(u *sandbox.Usage) { u.Kernel, u.Fuel = u.Wall*1e6, 1 }
				one, two := reporting(t, cpuSeller(1, nil), slow), cpuSeller(2, nil)
				onMachine(one).ownerIsBusy.Store(true)
				onMachine(two)
				finisher := one
				if isCPU {
					one.Config.Workers.Device, two.Config.Workers.Device = "cpu", "cpu"
					finisher = two
				}
				m := meshtest.New(t, one, two)
				c := m.FundedClient()
				r, right := adding(60, 100, time.Second)
				r.Retries = 0
				all, printed, _ := outcomeOf(t, c, submit(t, c, r))
				time.Sleep(10 * time.Second)
				if first(all, wire.Settled).Node != finisher.Key.ID() || printed != right || isSuspended(t, c, one) {
					t.Errorf("events: %+v", all)
				}
			})
		})
	}
}
