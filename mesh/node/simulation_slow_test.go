//go:build slow

package node_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// TestSimulation runs jobs on three keepers and three or five gateways, in virtual time, under random packet loss,
// partitions, crashes, pauses, full disks, clock jumps and membership changes. It then checks the invariants below.
// IDLEMESH_SEEDS is the number of seeds, and IDLEMESH_SEED the first. A seed fixes the faults, but not the keys or the
// schedule.
//
// Slow: This campaign simulates a mesh with several gateways for each seed.
func TestSimulation(t *testing.T) {
	seeds, _ := strconv.Atoi(cmp.Or(os.Getenv("IDLEMESH_SEEDS"), "3"))
	from, _ := strconv.Atoi(os.Getenv("IDLEMESH_SEED"))
	for seed := from; seed < from+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { newSimulation(t, uint64(seed)).run() })
		})
	}
}

type simulation struct {
	*testing.T
	rng      *rand.Rand
	m        *meshtest.Mesh
	tenant   *client.Client
	offsets  map[*meshtest.Node]*atomic.Int64 // of each node's clock
	loss     atomic.Int64                     // percentage of packets that are dropped
	severed  atomic.Pointer[[2][]string]      // two groups of addresses that cannot reach each other
	ended    sync.Map                         // events of each acknowledged job, once it has ended
	gateways sync.Map                         // gateways of each job
	deposits atomic.Int64                     // acknowledged deposits of one µcredit to the account below
	saver    record.NodeID
	removed  []record.NodeID // gateways that have been out of the mesh
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	s := &simulation{T: t, rng: rand.New(rand.NewPCG(seed, 2)), offsets: map[*meshtest.Node]*atomic.Int64{},
		saver: record.NodeID{1}}
	gateways := 3
	if seed%8 == 2 { // With more than three gateways, some of them reach a provider only through its uplinks.
		gateways = 5
	}
	s.m = meshtest.NewGateways(t, gateways, seller(10, 0), seller(20, 20*time.Millisecond), seller(30, 0))
	for _, n := range s.nodes() {
		offset := new(atomic.Int64)
		n.Stop()
		if seed%4 != 0 { // Slower timers widen the races between keepers, and need far fewer packets.
			n.Config.Heartbeat, n.Config.CommitTimeout = time.Second, 200*time.Millisecond
		}
		s.offsets[n], n.Config.Now = offset, func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
		n.Start()
	}
	s.tenant = s.m.FundedClient()
	s.m.Filter(func(p meshtest.Packet) bool {
		sides := s.severed.Load()
		crosses := func(a, b net.Addr) bool {
			return slices.Contains(sides[0], a.String()) && slices.Contains(sides[1], b.String())
		}
		severed := sides != nil && (crosses(p.From, p.To) || crosses(p.To, p.From))
		return !severed && rand.Int64N(100) >= s.loss.Load()
	})
	return s
}

func (s *simulation) nodes() []*meshtest.Node { return append(s.m.Members(), s.m.Sellers...) }

func (s *simulation) run() {
	ctx, stop := context.WithCancel(s.Context())
	var readers, jobs sync.WaitGroup
	readers.Go(func() { s.checkReadsNeverGoBack(ctx) })
	for i := range 4 {
		r := withInput(steps(2+s.rng.IntN(25)), 1+s.rng.IntN(20_000))
		r.Shards, r.Retries, r.MaxTotal = uint32(1+s.rng.IntN(2)), 100, 500*record.Credit
		jobs.Go(func() { s.runJob(r) })
		if i == 0 {
			jobs.Go(s.runIdleService)
		}
		time.Sleep(time.Duration(s.rng.IntN(3000)) * time.Millisecond)
		repair := s.injectFault()
		time.Sleep(time.Duration(s.rng.IntN(18_000)) * time.Millisecond)
		repair()
	}
	jobs.Wait()
	stop()
	readers.Wait()
	time.Sleep(20 * time.Second) // Repaired nodes copy what they missed.
	s.checkNoLeaseRemains()
	s.checkPayments()
	s.checkOutputsOutliveAGateway()
	s.m.Verify()
}

// chooseVictim returns a random node. It favours those on which jobs depend: the tenant's gateway and the cheapest
// provider.
func (s *simulation) chooseVictim() *meshtest.Node {
	nodes := s.nodes()
	gateway := slices.IndexFunc(nodes, func(n *meshtest.Node) bool { return n.Key.ID() == s.tenant.Gateway() })
	return []*meshtest.Node{nodes[gateway], s.m.Sellers[0], nodes[s.rng.IntN(len(nodes))]}[s.rng.IntN(3)]
}

// injectFault applies one random fault and returns the function that repairs it.
func (s *simulation) injectFault() (repair func()) {
	nodes := s.nodes()
	n, other := s.chooseVictim(), s.chooseVictim()
	kind := []int{0, 0, 1, 2, 2, 3, 4, 5, 6, 7, 8, 9, 10}[s.rng.IntN(13)]
	s.Logf("%v: fault %d on node %d (%s), other node %d", time.Now().Format(time.TimeOnly), kind,
		slices.Index(nodes, n), n.Key.ID().Short(), slices.Index(nodes, other))
	switch kind {
	case 0:
		n.Crash()
		return n.Restart
	case 1:
		n.Stop()
		return n.Start
	case 2: // To its peers, a paused node looks the same as one that is cut off.
		n.Cut(true)
		return func() { n.Cut(false) }
	case 3:
		s.severed.Store(&[2][]string{{n.Addr().String()}, {other.Addr().String()}})
		return func() { s.severed.Store(nil) }
	case 4:
		s.loss.Store(1 + s.rng.Int64N(15))
		return func() { s.loss.Store(0) }
	case 5:
		s.offsets[n].Store(int64(time.Duration(s.rng.IntN(40)-20) * time.Second))
		return func() { s.offsets[n].Store(0) }
	case 7:
		n.FillDisk(true)
		return func() { n.FillDisk(false) }
	case 8:
		jump := []time.Duration{2 * time.Minute, 3 * time.Hour, 400 * 24 * time.Hour}[s.rng.IntN(3)]
		s.offsets[n].Store(int64(jump) * (2*s.rng.Int64N(2) - 1))
		return func() { s.offsets[n].Store(0) }
	case 9: // A suspend outlasts the node's connections.
		n.Cut(true)
		time.Sleep(40 * time.Second)
		return func() { n.Cut(false) }
	case 10: // One member loses every provider, for longer than their adverts last.
		sides := [2][]string{{s.m.Members()[s.rng.IntN(2)].Addr().String()}}
		for _, p := range s.m.Sellers {
			sides[1] = append(sides[1], p.Addr().String())
		}
		s.severed.Store(&sides)
		time.Sleep(30 * time.Second)
		return func() { s.severed.Store(nil) }
	}
	removed := record.Gateway{Key: nodes[s.rng.IntN(3)].Key.PublicKey()}
	s.removed = append(s.removed, removed.Key.ID())
	s.setGateway(removed, false)
	return func() { s.setGateway(removed, true) }
}

// setGateway adds a gateway to the mesh or removes it.
func (s *simulation) setGateway(g record.Gateway, member bool) {
	s.retry("change the members", func() error {
		err := changeMembers(s.T, s.m, s.tenant, func(next *record.Membership) {
			next.Gateways = slices.DeleteFunc(next.Gateways, func(x record.Gateway) bool { return x.Key == g.Key })
			if member {
				next.Gateways = append(next.Gateways, g)
			}
		})
		if err != nil && strings.Contains(err.Error(), account.ErrDuplicate.Error()) {
			// The members were read from a node that lags, so the change has the number of the previous one.
			return wire.Refuse(wire.Unavailable, err.Error())
		}
		return err
	})
}

// retry calls f until it succeeds. The only error that a fault may cause is Unavailable.
func (s *simulation) retry(what string, f func() error) (ok bool) {
	err := f()
	for tries := 0; wire.Is(err, wire.Unavailable) && tries < 600; tries++ {
		time.Sleep(200 * time.Millisecond)
		err = f()
	}
	if err != nil {
		s.Errorf("invariant available: %s: %v", what, err)
	}
	return err == nil
}

// submit signs a job and sends it until it is acknowledged. Like the CLI, it signs the job again if the job names a
// gateway that has been removed.
func (s *simulation) submit(r client.Request) (job record.Ref, ok bool) {
	var signed *client.Signed
	ok = s.retry("submit", func() error {
		if signed == nil {
			prepared, err := s.tenant.Prepare(s.Context(), r)
			if err != nil {
				return err
			}
			signed, job = &prepared, prepared.Job.Ref()
			s.gateways.Store(job, prepared.Job.Value.Gateways())
		}
		_, err := s.tenant.Send(s.Context(), *signed)
		if err != nil && s.tenant.NamesRemovedGateway(s.Context(), *signed, err) {
			signed, err = nil, wire.Refuse(wire.Unavailable, err.Error())
		}
		return err
	})
	return job, ok
}

// runJob checks that an acknowledged job finishes.
func (s *simulation) runJob(r client.Request) {
	if job, ok := s.submit(r); ok {
		all := watchToEnd(s.T, s.tenant, job)
		s.ended.Store(job, all)
		if first(all, wire.Ended).Reason != record.Finished {
			end := first(all, wire.Ended)
			s.Errorf("invariant finishes: %s ended as %v: %v", job.JobID(), end.Reason, end.Err)
			s.logEntries(s.tenant, job)
		}
	}
}

// runIdleService keeps a lease open that does no work, and cancels it during the last fault.
func (s *simulation) runIdleService() {
	job, ok := s.submit(client.Request{
		Module: meshtest.CountingService(0), Service: true, MaxPrice: meshtest.Price, Retries: 100,
	})
	time.Sleep(30 * time.Second)
	if ok && s.retry("cancel", func() error { return s.tenant.Cancel(s.Context(), job) }) {
		s.ended.Store(job, watchToEnd(s.T, s.tenant, job))
	}
}

// checkReadsNeverGoBack deposits and reads in turn. Each read comes from a client that starts with another keeper, and
// must include every deposit that was acknowledged before it began.
func (s *simulation) checkReadsNeverGoBack(ctx context.Context) {
	var readers []*wire.Keepers
	for _, k := range s.m.Members() {
		readers = append(readers, wire.KeepersOf(s.m.File.Value, s.m.Endpoint(meshtest.NewKey(s)), k.Key.ID()))
	}
	for i := 0; ctx.Err() == nil; i++ {
		time.Sleep(time.Second)
		if _, err := s.tenant.Deposit(ctx, s.saver, 1, fmt.Sprint("saver ", i)); err == nil {
			s.deposits.Add(1)
		}
		want := record.Amount(s.deposits.Load())
		b, err := wire.Ask(ctx, readers[i%len(readers)], wire.Balance, wire.BalanceRequest{Of: s.saver})
		if err == nil && b.Free < want {
			s.Errorf("invariant monotonic: read a balance of %v after %v was acknowledged", b.Free, want)
		}
	}
}

func (s *simulation) checkNoLeaseRemains() {
	for _, p := range s.m.Sellers {
		if n := leasesOf(s.T, s.m, p); n != 0 {
			s.Errorf("invariant released: provider %s still runs %d leases", p.Key.ID().Short(), n)
		}
	}
}

// checkPayments checks that each task has one final receipt, that providers earned what the receipts
// are worth, and that the tenant has everything else back.
func (s *simulation) checkPayments() {
	c := s.m.Client(s.m.Tenant)
	leases, owed, receipts := map[record.Ref]record.Lease{}, map[record.Ref]record.Amount{}, map[account.Task]int{}
	for e, err := range c.Entries(s.Context(), wire.QueryRequest{}) {
		must(s.T, err)
		switch {
		case e.Value.Lease != nil:
			leases[e.Value.Lease.Ref()] = e.Value.Lease.Value
		case e.Value.Settle != nil && e.Value.Settle.Receipt.Value.Billed(record.LatestLevel):
			r := e.Value.Settle.Receipt.Value
			owed[r.Lease] = account.Price(record.LatestLevel, leases[r.Lease].Rate, r.Usage.Work)
			if e.Value.Settle.Redeemed() {
				owed[r.Lease] = min(owed[r.Lease], e.Value.Settle.Voucher.Value.Amount)
			}
			if r.End.Paid() {
				receipts[account.Task{Job: r.Job, Shard: r.Shard}]++
			}
		}
	}
	var total, earned record.Amount
	for _, amount := range owed {
		total += amount
	}
	for _, p := range s.m.Sellers {
		earned += orFatal(c.Balance(s.Context(), p.Key.ID()))(s.T).Earned
	}
	for task, n := range receipts {
		if n > 1 {
			s.Errorf("invariant paid-once: task %d of %s has %d paid receipts", task.Shard, task.Job.JobID(), n)
		}
	}
	if earned != total || total == 0 {
		s.Errorf("invariant paid-once: the providers earned %v for work worth %v", earned, total)
	}
	if free := orFatal(c.Balance(s.Context(), c.ID()))(s.T).Free; free+earned != 5*meshtest.Price {
		s.Errorf("invariant refunded: %v credits are still in escrow", 5*meshtest.Price-free-earned)
	}
}

// checkOutputsOutliveAGateway reads the output of every task, after all providers and one gateway have crashed. It
// skips a job whose other gateways have all been out of the mesh, because those may not read what happened meanwhile.
func (s *simulation) checkOutputsOutliveAGateway() {
	crashed := s.m.Members()[s.rng.IntN(3)]
	for _, n := range append(slices.Clone(s.m.Sellers), crashed) {
		n.Crash()
	}
	holds := func(id record.NodeID) bool { return id != crashed.Key.ID() && !slices.Contains(s.removed, id) }
	c := s.m.Client(s.m.Tenant)
	for job, events := range s.ended.Range {
		gateways, _ := s.gateways.Load(job)
		for _, e := range events.([]wire.JobEvent) {
			if e.Kind == wire.Settled && e.Receipt.Value.End == record.Exited &&
				slices.ContainsFunc(gateways.([]record.NodeID), holds) && stdoutOf(s.T, c, e.Receipt) != "done\n" {
				s.Errorf("invariant durable: the output of %s is lost", e.Receipt.Value.Job.JobID())
				s.logEntries(c, e.Receipt.Value.Job)
			}
		}
	}
}

// logEntries logs a job's history, to explain a failure.
func (s *simulation) logEntries(c *client.Client, job record.Ref) {
	for row, err := range c.Query(s.Context(), wire.QueryRequest{Job: job}) {
		e, errOpen := record.Open[record.Entry](row.Entry)
		if err = cmp.Or(err, errOpen); err != nil {
			s.Log(err)
			return
		}
		s.Log(row.Time.Time().Format(time.TimeOnly), e.Value.Kind, "by", e.By().Short())
		if e.Value.Job != nil {
			for _, id := range e.Value.Job.Value.Gateways() {
				s.Log("  gateway", id.Short())
			}
		}
	}
}
