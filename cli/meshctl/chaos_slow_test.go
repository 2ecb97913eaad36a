//go:build slow && linux

package main

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A load submits jobs with default flags and counts the outcomes.
type load struct {
	c           *cluster
	short, long string // modules
	stopped     atomic.Bool
	running     sync.WaitGroup

	mu     sync.Mutex
	done   int
	failed []error
}

// lightLoadPause is the pause of a load that leaves most of the CPUs to other tests.
const lightLoadPause = time.Second

// startLoad submits short jobs in the given number of loops for each tenant, with a pause after each job.
func (c *cluster) startLoad(loops map[string]int, pause time.Duration) *load {
	short := meshtest.Guest{Spin: 160_000_000, Says: "done\n"}
	long := meshtest.Guest{Steps: 12, Pause: time.Second, Spin: 20_000_000, Says: "done\n"}
	l := &load{c: c, short: c.WriteFile("short.wasm", short.Wasm()), long: c.WriteFile("long.wasm", long.Wasm())}
	c.Cleanup(func() { l.stop() })
	for tenant, n := range loops {
		for range n {
			l.running.Go(func() {
				for !l.stopped.Load() {
					l.submit(tenant, l.short)
					time.Sleep(pause)
				}
			})
		}
	}
	return l
}

func (l *load) submit(tenant, module string) {
	out, err := l.c.Try(tenant, "submit", module)
	if err == nil && !strings.HasPrefix(out, "done") {
		err = fmt.Errorf("%s printed %q", module, out)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.done++
	if err != nil {
		l.failed = append(l.failed, fmt.Errorf("%s: %w", time.Now().Format(time.TimeOnly), err))
	}
}

func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.done
}

func (l *load) stop() (done int, failed []error) {
	l.stopped.Store(true)
	l.running.Wait()
	return l.done, l.failed
}

// A chaos is a cluster under load, with the measurements of its faults.
type chaos struct {
	*cluster
	*machines
	doomed          *proctest.Process // the submit of the last tenant that was chosen as a victim
	load            *load
	ledger          *client.Client
	api             openai.Client
	answer          string // the completion of an undisturbed mesh
	submits, pauses []time.Duration
	spares          int
}

var (
	chaosJobs   = flag.Int("chaos-jobs", 2000, "minimum number of jobs in TestChaos/full")
	chaosFaults = flag.String("chaos-faults", "", "faults of TestChaos/full, such as 'keeper:full' (default: all)")
)

// A chaosPlan is one size of TestChaos.
type chaosPlan struct {
	name      string
	faults    string // ROLE:KIND, separated by spaces; empty means all
	providers int
	jobs      int           // the minimum
	pause     time.Duration // of the load
}

// TestChaos kills, freezes, partitions and removes each role of a mesh of real processes, and applies the machineFaults
// to each node's role, while two tenants submit jobs and a model is served.
//
// Slow: It needs root, and waits for each fault in real time.
func TestChaos(t *testing.T) {
	t.Parallel()
	proctest.Need(t, "nft")
	program := proctest.WithFaults(t)
	const sample = "gateway:kill gateway:partition provider:freeze keeper:full gateway:clock-ahead"
	for _, plan := range []chaosPlan{
		{name: "small", faults: "gateway:partition", providers: 3, jobs: 20, pause: 2 * lightLoadPause},
		{name: "sample", faults: sample, providers: 6, jobs: 50},
		{name: "full", faults: *chaosFaults, providers: 6, jobs: *chaosJobs},
	} {
		t.Run(plan.name, func(t *testing.T) {
			proctest.Isolate(t, func() { runChaos(t, program, plan) })
		})
	}
}

func runChaos(t *testing.T, program string, plan chaosPlan) {
	m := proctest.New(t)
	c := &chaos{machines: &machines{mesh: m, groups: map[string]uint32{}}}
	m.Program = program
	m.Prepare = c.prepare
	c.cluster = newCluster(m, 3)
	c.nft("add table inet chaos; add chain inet chaos out { type filter hook output priority 0; };" +
		"add chain inet chaos in { type filter hook input priority 0; }")
	for i := range plan.providers {
		c.addProvider(fmt.Sprint("p", i))
	}
	c.AddTenant("t1", 2000)
	c.AddTenant("t2", 2000)
	c.ledger = c.observer()
	c.AddTenant("server", 2000)
	stopServing := c.serve("server")
	c.load = c.startLoad(map[string]int{"t1": 2, "t2": 2}, plan.pause)
	c.Logf("without a fault, submits took %v", c.timeSubmits())
	faults := strings.Fields(plan.faults)
	kinds := append(slices.Sorted(maps.Keys(machineFaults)), "kill", "freeze", "partition", "remove")
	for _, kind := range kinds {
		for _, role := range []string{"provider", "tenant", "keeper", "gateway"} {
			if role == "tenant" && machineFaults[kind] > 0 {
				continue
			}
			if len(faults) == 0 || slices.Contains(faults, role+":"+kind) {
				c.inject(role, kind)
			}
		}
	}
	for c.load.count() < plan.jobs {
		time.Sleep(time.Second)
	}
	done, failed := c.load.stop()
	stopServing()
	c.checkLedger(c.ledger, "t1")
	billed := c.countBills("t1", "t2")
	t.Logf("%d submits, %d failed, %d jobs with a bill", done, len(failed), billed)
	t.Logf("p95 after a gateway was killed: a new submit takes %v (of %d), a running job is adopted in %v (of %d)",
		p95(c.submits), len(c.submits), p95(c.pauses), len(c.pauses))
	for _, err := range failed[:min(len(failed), 20)] {
		t.Log(err)
	}
	if len(failed)*1000 > done || billed < done-len(failed) || billed > done {
		t.Error("want at most 0.1 % of submits to fail, and one bill for each of the others")
	}
}

// countBills returns the number of the tenants' tasks that were run to their end and paid for.
func (c *chaos) countBills(tenants ...string) (bills int) {
	var ids []string
	for _, name := range tenants {
		ids = append(ids, c.Account(name))
	}
	theirs := map[record.Ref]bool{}
	for _, e := range c.entries(c.ledger, wire.QueryRequest{}) {
		if job := e.Value.Job; job != nil {
			theirs[job.Ref()] = slices.Contains(ids, job.By().String())
		}
		if s := e.Value.Settle; s != nil && theirs[s.Receipt.Value.Job] && s.Receipt.Value.End.Paid() &&
			s.Voucher.Value.Amount > 0 {
			bills++
		}
	}
	return bills
}

func p95(all []time.Duration) time.Duration {
	if len(all) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(all))[len(all)*95/100].Round(10 * time.Millisecond)
}

func (c *chaos) nft(script string) {
	c.MustExec(c.Tool("nft", script))
}

// serve starts meshctl serve with a small model of random weights, and records one completion.
func (c *chaos) serve(tenant string) (stop func()) {
	model := modeltest.Small("llama", gguf.Q4K)
	model.Values = map[string]any{"tokenizer.chat_template": "{% for m in messages %}{{ m.content }};{% endfor %}"}
	f, err := os.Create(c.Path("model.gguf"))
	c.Check(err)
	c.Check(model.Write(f))
	c.Check(f.Close())
	c.Run(tenant, "models", "add", f.Name(), "--name", "m")
	server, url := c.Serve(tenant)
	c.api.URL = url
	c.answer, err = c.complete(func(string) {})
	c.Check(err)
	return func() { c.Check(server.Stop(os.Interrupt)) }
}

func (c *chaos) complete(onToken func(string)) (string, error) {
	a, err := c.api.Chat(c.Context(), map[string]any{"model": "m", "seed": 1, "max_tokens": 400,
		"logit_bias": map[int]int{1: -100, 2: -100}, "messages": []map[string]string{{"role": "user", "content": "Hi"}},
	}, onToken)
	return a.Text, err
}

// inject applies one fault while long jobs and a completion are in progress, waits for them, and repairs the mesh.
func (c *chaos) inject(role, kind string) {
	var running sync.WaitGroup
	from := c.head()
	victim := c.chooseVictim(role, from, func() { running.Go(func() { c.load.submit("t1", c.load.long) }) })
	streaming := make(chan struct{})
	running.Go(func() {
		first := sync.OnceFunc(func() { close(streaming) })
		defer first()
		if text, err := c.complete(func(string) { first() }); err != nil || text != c.answer {
			c.Errorf("%s:%s: the completion differs or failed: %v", role, kind, err)
		}
	})
	<-streaming
	begin, heal := time.Now(), c.disrupt(victim, role, kind)
	if role == "gateway" && (kind == "kill" || kind == "remove") {
		c.measureFailover(begin, from)
	}
	time.Sleep(cmp.Or(machineFaults[kind], 15*time.Second) - time.Since(begin))
	heal()
	running.Wait()
	c.Logf("%s %s:%s on %s, over after %v; %d submits so far", begin.Format(time.TimeOnly), role, kind, victim,
		time.Since(begin).Round(time.Second), c.load.count())
	c.Until("three voting keepers", func() bool {
		out, _ := c.Try("t1", "mesh", "keeper", "list", "-o", "json")
		return strings.Count(out, `"up": true`) == 3 && strings.Count(out, `"votes": true`) == 3
	})
}

func (c *chaos) head() uint64 {
	return c.entries(c.ledger, wire.QueryRequest{Reverse: true, Limit: 1})[0].Index
}

// chooseVictim starts long jobs, and returns a party of the given role on which one of them depends.
func (c *chaos) chooseVictim(role string, from uint64, startLong func()) string {
	for range 5 {
		startLong()
	}
	if role == "tenant" {
		return c.startDoomedTenant()
	}
	time.Sleep(2 * time.Second)
	var long []wire.OpenRow
	c.Until("a long job's lease", func() bool {
		long = c.runningLeases(from)
		return len(long) > 0
	})
	switch role {
	case "gateway":
		return c.nameOf(long[0].By())
	case "provider": // The replica's provider is chosen, so that the fault also hits the completion.
		replica := c.runningLeases(0)[0].Value.Lease.Value.Bid.By()
		onReplica := func(e wire.OpenRow) bool { return e.Value.Lease.Value.Bid.By() == replica }
		c.Until("a long job beside the replica", func() bool {
			if slices.ContainsFunc(c.runningLeases(from), onReplica) {
				return true
			}
			// The replica's provider is busy and therefore more expensive, so the others must fill up first.
			for range 6 {
				startLong()
			}
			time.Sleep(1500 * time.Millisecond)
			return false
		})
		return c.nameOf(replica)
	}
	for k, err := range c.ledger.Keepers(c.Context()) {
		c.Check(err)
		if k.Leads {
			return c.nameOf(k.ID)
		}
	}
	c.Fatal("the keepers have no leader")
	return ""
}

// runningLeases returns the leases since a log index that have run for over a second and not ended, oldest first.
func (c *chaos) runningLeases(from uint64) (list []wire.OpenRow) {
	for _, e := range c.entries(c.ledger, wire.QueryRequest{From: from}) {
		var ended record.Ref
		switch v := e.Value; {
		case v.Lease != nil && time.Since(e.Time.Time()) > time.Second:
			list = append(list, e)
		case v.Settle != nil:
			ended = v.Settle.Receipt.Value.Lease
		case v.Cut != nil:
			ended = v.Cut.Lease
		}
		list = slices.DeleteFunc(list, func(l wire.OpenRow) bool { return l.Value.Lease.Ref() == ended })
	}
	return list
}

// startDoomedTenant starts a third tenant whose process is a waiting submit. Its job must end without it.
func (c *chaos) startDoomedTenant() string {
	name := c.spare("t")
	c.AddTenant(name, 10)
	c.doomed = c.Start(name, c.Command(name, "submit", c.load.long))
	time.Sleep(2 * time.Second)
	return name
}

func (c *chaos) spare(prefix string) string {
	c.spares++
	return fmt.Sprint(prefix, "-spare", c.spares)
}

// disrupt applies a fault to a party and returns the function that repairs it.
func (c *chaos) disrupt(victim, role, kind string) (heal func()) {
	if machineFaults[kind] > 0 {
		return c.breakMachine(victim, role, kind)
	}
	process := cmp.Or(c.Node(victim), c.doomed)
	switch kind {
	case "freeze":
		c.Check(process.Signal(syscall.SIGSTOP))
		return func() { c.Check(process.Signal(syscall.SIGCONT)) }
	case "partition": // Every flow on which the party sends is marked, and marked flows are dropped in both directions.
		c.nft(fmt.Sprintf("add rule inet chaos out meta skgid %d ct mark set %[1]d; "+
			"add rule inet chaos in ct mark %[1]d drop", c.group(victim)))
		return func() { c.nft("flush table inet chaos") }
	}
	process.Stop(os.Kill)
	switch {
	case role == "tenant": // A tenant's submit is not restarted.
		return func() {}
	case kind == "kill":
		return func() { c.StartNode(victim) }
	case role == "provider":
		return func() { c.addProvider(c.spare("p")) }
	}
	return func() { c.replaceMember(victim) }
}

// replaceMember replaces a keeper and gateway that is gone for good with a node that has a new key.
func (c *chaos) replaceMember(victim string) {
	old, name := c.NodeID(victim), c.spare("k")
	next := c.NewMember(name, proctest.Addr(c))
	keepers := c.Running("--keeper")
	for i, change := range [][]string{
		{"mesh", "gateway", "add", next}, {"mesh", "gateway", "remove", old}, {"mesh", "keeper", "replace", old, next},
	} {
		approval := fmt.Sprint(name, "-approval", i)
		c.Run(keepers[0], append(change, "--approval-out", approval)...)
		c.Run(keepers[1], append(change, "--approve", "--approval", approval)...)
	}
	c.ReadJoin(keepers[1])
	c.StartNode(name, "--keeper", "--gateway", "--join", c.Join)
}

// timeSubmits starts a submit every 300 ms and returns how long each took. Its jobs are tiny, because ten more of the
// load's jobs would measure the queue for this machine's cores.
func (c *chaos) timeSubmits() []time.Duration {
	tiny := c.WriteFile("tiny.wasm", meshtest.Guest{Spin: 20_000_000, Says: "done\n"}.Wasm())
	var wg sync.WaitGroup
	took := make([]time.Duration, 10)
	for i := range took {
		wg.Go(func() {
			begin := time.Now()
			c.load.submit("t2", tiny)
			took[i] = time.Since(begin).Round(10 * time.Millisecond)
		})
		time.Sleep(300 * time.Millisecond)
	}
	wg.Wait()
	return took
}

// measureFailover times submits that start just after a gateway was killed, and the takeover of its jobs.
func (c *chaos) measureFailover(killed time.Time, from uint64) {
	took := c.timeSubmits()
	c.Logf("submits that began every 300 ms after the kill took %v", took)
	c.submits = append(c.submits, took...)
	time.Sleep(12*time.Second - time.Since(killed))
	for _, e := range c.entries(c.ledger, wire.QueryRequest{From: from, Kind: record.TypeAdopt}) {
		if pause := e.Time.Time().Sub(killed); pause > 0 {
			c.pauses = append(c.pauses, pause)
		}
	}
}
