package node_test

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// A durableService is a running DurableCounter, and the number of calls that it should have had.
type durableService struct {
	calledService
	calls uint64
}

// startDurable starts the service on the first of the nodes, which must be the cheapest.
func startDurable(t *testing.T, nodes ...*meshtest.Node) *durableService {
	t.Helper()
	m := meshtest.New(t, nodes...)
	c := m.FundedClient()
	job := submit(t, c, client.Request{Module: meshtest.DurableCounter(1000), MaxPrice: meshtest.Price, Retries: 3})
	until(t, c, job, wire.Leased)
	return &durableService{calledService: calledService{t, m, c, job}}
}

// callFor makes ten calls a second, and requires each to be the service's next.
func (s *durableService) callFor(period time.Duration) {
	s.t.Helper()
	for range period / (100 * time.Millisecond) {
		s.calls++
		if got := s.call(fmt.Append(nil, "request ", s.calls)); got != s.calls {
			s.t.Fatalf("call %d has the reply of call %d", s.calls, got)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (s *durableService) info() wire.JobInfo {
	s.t.Helper()
	for info, err := range s.c.Jobs(s.t.Context(), wire.JobsRequest{Prefix: s.job.String()}) {
		must(s.t, err)
		return info
	}
	s.t.Fatal("the job is not listed")
	return wire.JobInfo{}
}

func (s *durableService) supervisor() *meshtest.Node {
	all := s.m.Members()
	return all[slices.IndexFunc(all, func(n *meshtest.Node) bool { return n.Key.ID() == s.c.Gateway() })]
}

// end cancels the job, waits for its checks, and returns their results and the work that was billed.
func (s *durableService) end() (results []record.CheckResult, billed record.Work) {
	s.t.Helper()
	must(s.t, client.Retry(s.t.Context(), func() error { return s.c.Cancel(s.t.Context(), s.job) }))
	until(s.t, s.c, s.job, wire.Ended)
	time.Sleep(time.Minute)
	for e, err := range s.c.Entries(s.t.Context(), wire.QueryRequest{Job: s.job}) {
		must(s.t, err)
		if check := e.Value.Check; check != nil {
			results = append(results, check.Result)
		}
		if settle := e.Value.Settle; settle != nil {
			billed += settle.Receipt.Value.Usage.Work
		}
	}
	return results, billed
}

func TestDurableServiceContinuesAfterALoss(t *testing.T) {
	for name, lose := range map[string]func(*durableService, *fakeSensor){
		"provider crashes": func(s *durableService, _ *fakeSensor) { s.m.Sellers[0].Crash() },
		"provider stops":   func(s *durableService, _ *fakeSensor) { s.m.Sellers[0].Stop() },
		"provider is cut":  func(s *durableService, _ *fakeSensor) { s.m.Sellers[0].Cut(true) },
		"owner returns":    func(_ *durableService, f *fakeSensor) { f.set(policy.SensorReading{Processes: 1}, nil) },
		"gateway restarts": func(s *durableService, _ *fakeSensor) {
			s.m.Gate.Crash()
			time.AfterFunc(time.Second, s.m.Gate.Restart)
		},
		"nothing goes away": func(*durableService, *fakeSensor) {},
	} {
		for _, after := range []time.Duration{2 * time.Second, 20 * time.Second} { // The first snapshot lies in between.
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					cheap, sensor := seller(10, 0), &fakeSensor{}
					cheap.Config.Sensor = sensor
					s := startDurable(t, cheap, seller(20, 0))
					s.callFor(after)
					lose(s, sensor)
					s.callFor(3 * time.Second)
					results, _ := s.end()
					if !slices.Contains(results, record.CheckPassed) || slices.ContainsFunc(results, record.CheckResult.Rejects) {
						t.Errorf("the checks have the results %v", results)
					}
				})
			})
		}
	}
}

func TestDurableServiceBillsEachCallOnce(t *testing.T) {
	var uncut record.Work
	for _, lose := range []func(*durableService, *fakeSensor){
		func(*durableService, *fakeSensor) {},
		func(_ *durableService, f *fakeSensor) { f.set(policy.SensorReading{Processes: 1}, nil) },
		func(s *durableService, _ *fakeSensor) { s.m.Sellers[0].Crash() },
	} {
		synctest.Test(t, func(t *testing.T) {
			cheap, sensor := seller(10, 0), &fakeSensor{}
			cheap.Config.Sensor = sensor
			s := startDurable(t, cheap, seller(20, 0))
			s.callFor(40 * time.Second)
			lose(s, sensor)
			s.callFor(5 * time.Second)
			_, billed := s.end()
			uncut = cmp.Or(uncut, billed)
			if rounding := record.Work(4); billed == 0 || max(billed, uncut)-min(billed, uncut) > rounding {
				t.Errorf("an uncut run bills %d ns of work, and this one %d", uncut, billed)
			}
		})
	}
}

func TestCallerHearsThatAnotherHasTakenOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0))
		s.callFor(time.Second)
		other := s.calledService
		other.c = s.m.Client(s.m.Tenant)
		other.call(nil)
		_, err := s.c.Call(t.Context(), s.job, nil)
		if e, ok := errors.AsType[*client.OrderError](err); !ok || e.Next != s.calls+2 {
			t.Errorf("after the call of another process: %v", err)
		}
	})
}

// An unchecked task would otherwise start again under its lease, and so without its snapshot.
func TestDurableServiceKeepsItsStateWhenAllNodesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		s := &durableService{t: t, m: m, c: m.FundedClient()}
		s.job = submit(t, s.c, client.Request{
			Module: meshtest.DurableCounter(1), MaxPrice: meshtest.Price, Retries: 3, Audit: record.AuditNone,
		})
		s.callFor(time.Second)
		time.Sleep(20 * time.Second)
		m.Gate.Stop()
		m.Sellers[0].Stop()
		m.Sellers[0].Start()
		m.Gate.Start()
		s.callFor(time.Second)
	})
}

func TestIdleDurableServiceOutlivesLossesOneAfterAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		layout := meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}
		m := meshtest.NewLayout(t, layout, seller(10, 0), seller(20, 0), seller(30, 0))
		s := &durableService{t: t, m: m, c: m.FundedClient()}
		admitted := orFatal(s.c.Submit(t.Context(),
			client.Request{Module: meshtest.DurableCounter(1), MaxPrice: meshtest.Price, Retries: 3}))(t)
		s.job = admitted.Job
		s.callFor(time.Second)
		time.Sleep(20 * time.Second)
		supervisor := s.supervisor()
		must(t, s.c.Close())
		for _, lost := range []*meshtest.Node{m.Sellers[0], supervisor, m.Sellers[1]} {
			lost.Crash()
			time.Sleep(2 * time.Minute)
		}
		s.c = m.Client(m.Tenant)
		s.callFor(time.Second)
	})
}

func TestDurableServiceTakesManyCallsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0), seller(20, 0))
		s.m.Latency(func(meshtest.Packet) time.Duration { return 25 * time.Millisecond })
		s.callFor(2 * time.Second)
		const calls = 1000
		var mu sync.Mutex
		seen := map[uint64]bool{}
		burst := func() time.Duration {
			start := time.Now()
			var callers sync.WaitGroup
			for range calls {
				callers.Go(func() {
					n := s.call(nil)
					mu.Lock()
					defer mu.Unlock()
					seen[n] = true
				})
			}
			callers.Wait()
			return time.Since(start)
		}
		t.Logf("%.0f calls in a second of simulated time, with a round trip of 50 ms", calls/burst().Seconds())
		time.AfterFunc(300*time.Millisecond, s.m.Sellers[0].Crash)
		burst()
		for n := s.calls + 1; n <= s.calls+2*calls; n++ {
			if !seen[n] {
				t.Fatalf("no call has the reply %d", n)
			}
		}
	})
}

func TestDurableServiceRefusesWhatWouldBreakItsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startDurable(t, seller(10, 0))
		s.callFor(time.Second)
		gateway, plain := s.m.Gate.Key.ID(), wire.ServiceRequest{Job: s.job, Signed: true}
		_, err := wire.Call(t.Context(), s.m.Endpoint(s.m.Tenant), gateway, wire.Request, plain)
		if !wire.Is(err, wire.Denied) {
			t.Errorf("a call without a number: %v", err)
		}
		stranger := s.m.Endpoint(meshtest.NewKey(t))
		q := wire.OrderedCall{Job: s.job, Number: 11, First: 11, Oldest: 11, Session: 1}
		if _, err := wire.Call(t.Context(), stranger, gateway, wire.CallInOrder, q); err == nil {
			t.Error("a stranger has called the service")
		}
		_, err = s.c.Submit(t.Context(), client.Request{Module: meshtest.DurableCounter(1), Shards: 2})
		if err == nil || !strings.Contains(err.Error(), "only one task") {
			t.Errorf("two tasks: %v", err)
		}
		b, err := s.c.Call(t.Context(), s.job, nil)
		if err != nil || binary.LittleEndian.Uint64(b) != s.calls+1 {
			t.Errorf("the next call returns %v, %v", b, err)
		}
	})
}

func TestDurableServiceDeliversItsLastReply(t *testing.T) {
	for _, size := range []int{2, 256 << 10} {
		for _, outage := range []time.Duration{0, 10 * time.Second} {
			t.Run(fmt.Sprint(size, " bytes, gateway down for ", outage), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := meshtest.New(t, seller(10, 0))
					c := m.FundedClient()
					job := submit(t, c, client.Request{Module: meshtest.LastReply(5*time.Second, size), MaxPrice: meshtest.Price})
					until(t, c, job, wire.Leased)
					if outage > 0 {
						time.AfterFunc(3*time.Second, m.Gate.Crash)
						time.AfterFunc(3*time.Second+outage, m.Gate.Restart)
					}
					if reply, err := c.Call(t.Context(), job, nil); err != nil || len(reply) != size {
						t.Fatalf("the reply has %d bytes: %v", len(reply), err)
					}
					must(t, c.EndCalls(t.Context(), job))
					time.Sleep(time.Second)
					if info := jobInfo(t, c, job); info.Reason != record.Finished {
						t.Errorf("a second after its caller has left, the job is %+v", info)
					}
				})
			})
		}
	}
}

func TestDurableServiceKeepsNoReplyForACallerWhoHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := meshtest.New(t, seller(10, 0)).FundedClient()
		job := submit(t, c, client.Request{Module: meshtest.LastReply(5*time.Second, 2), MaxPrice: meshtest.Price})
		until(t, c, job, wire.Leased)
		_, err := c.StartCall(t.Context(), job, nil)
		must(t, err)
		time.Sleep(time.Second)
		must(t, c.EndCalls(t.Context(), job))
		time.Sleep(10 * time.Second)
		if info := jobInfo(t, c, job); info.Reason != record.Finished {
			t.Errorf("after its exit, the job is %+v", info)
		}
	})
}
