package billingtest

import (
	"testing"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/sandbox"
)

const (
	// A task has this many steps, each of which is one addition and ends with a commitment.
	steps    = 12
	stepTime = 200 * time.Millisecond
	// snapshotEvery is a few steps. In virtual time, only a module's fuel counts towards the next snapshot.
	snapshotEvery = 4 * time.Microsecond

	// The other providers ask highFloor until the subject has won the job.
	lowFloor, highFloor = meshtest.Price / 100, meshtest.Price / 4
	funds, bond         = 5 * meshtest.Price, meshtest.Price / 10

	// These bytes hold the operands of one kernel call, as any gateway's do, but not a task with its padding.
	tooLittleMemory = 2 << 10
)

// hardware describes the machines of a world.
type hardware struct {
	stepWork     time.Duration // on the reference GPU
	gatewayStep  time.Duration
	checkMemory  uint64 // zero means the default
	deviceMemory uint64
	saveEvery    time.Duration
}

func (h hardware) device() kernel.Info {
	return kernel.Info{Model: "rtx4090", Backend: "simulated", VRAM: h.deviceMemory, Speed: 1000, Simulated: true}
}

func (s setting) hardware() hardware {
	h := hardware{stepWork: 100 * time.Millisecond, deviceMemory: 24 << 30}
	if s.large {
		h.stepWork = time.Second
	}
	if s.snapshots {
		h.saveEvery = snapshotEvery
	}
	if s.snapshots && s.kind == durable { // It takes four snapshots in that time, by the clock.
		h.saveEvery = steps * stepTime
	}
	switch s.gateway {
	case slow:
		h.gatewayStep = 7 * time.Second
	case small:
		h.checkMemory = tooLittleMemory
	}
	return h
}

func newWorld(t *testing.T, s schedule) *world { return newWorldOn(t, s, s.hardware()) }

func newWorldOn(t *testing.T, s schedule, h hardware) *world {
	w := &world{
		schedule: s, t: t, began: time.Now(), machines: map[role]*machine{}, operator: meshtest.NewKey(t),
		passed: map[class]int{}, lasting: map[site]lastingFault{},
		book: book{openJobs: map[record.Ref]bool{}}, todo: make(chan func(), 64), stepWork: record.Work(h.stepWork),
	}
	w.subject = w.newProvider(theSubject, h)
	sellers := []*meshtest.Node{w.subject.Node, w.newProvider(theOther, h).Node}
	if s.kind == pooled {
		sellers = append(sellers, w.newProvider(theSpare, h).Node)
	}
	w.mesh = meshtest.NewLayout(t, meshtest.Layout{
		Keepers: 1, Gateways: 1, Separate: s.separateKeeper,
		Configure: func(n *meshtest.Node) { w.configureMember(n, h) },
		Params: func(p *record.Params) {
			const bytesPerAddition = 768
			usual := record.ParamsAt(record.LatestLevel)
			p.Fee, p.Newcomers = usual.Fee, usual.Newcomers
			if s.kind == durable {
				p.Rent = usual.Rent
			}
			p.Bandwidth = uint64(bytesPerAddition * time.Second / h.stepWork)
		},
	}, sellers...)
	w.dial()
	t.Cleanup(w.stopTenant)
	_, err := w.tenant.Deposit(t.Context(), w.tenant.ID(), funds, "funds")
	w.must(err)
	time.Sleep(time.Second)
	if s.oneOwner {
		w.ownProviders()
	}
	if s.checker {
		w.passProbation(w.machines[theOther])
	}
	if s.bonded {
		w.passProbation(w.subject)
		w.stake(w.subject)
	}
	if s.otherIsSmall { // The task's module would not notice that it has got no memory.
		other := w.machines[theOther]
		other.usual.Floor = 2 * meshtest.Price
		other.Sell(other.policy())
		time.Sleep(time.Second)
	}
	w.must(w.readLedger())
	w.book.probations = len(w.book.leases)
	w.hasBegun.Store(true)
	return w
}

func (w *world) newMachine(r role, n *meshtest.Node) *machine {
	m := &machine{Node: n, role: r}
	n.Config.Network.Intercept = w.intercept(m)
	n.Config.BeforeWrite = func() error { return w.onWrite(m) }
	w.machines[r] = m
	return m
}

func (w *world) configureMember(n *meshtest.Node, h hardware) {
	n.Config.Ledger.MemTable = 1 << 20
	n.Config.Auditor = w.audited
	n.Config.Workers.Spares = -1
	if !n.Config.Gateway {
		w.newMachine(theKeeper, n)
		return
	}
	m := w.newMachine(theGateway, n)
	if w.gatewaySells {
		m.usual = policy.Policy{Floor: 2 * highFloor, Slots: 1}
		n.Config.Provider, n.Config.Policy, n.Config.Operator = true, m.usual, w.operator.ID()
	}
	if w.gatewayHosts {
		m.usual.Floor = lowFloor / 2
		n.Config.Policy, n.Config.SaveEvery = m.usual, h.saveEvery
		n.Config.Workers.Start = meshtest.Cheat(meshtest.Call.Honest).StartAs(h.device())
	}
	n.Config.CheckMemory = h.checkMemory
	if h.gatewayStep > 0 {
		n.Config.Workers.Start = (&meshtest.SlowCPU{Each: h.gatewayStep}).Start
	}
}

func (w *world) newProvider(r role, h hardware) *machine {
	m := w.newMachine(r, &meshtest.Node{})
	device := h.device()
	if r == theOther && w.otherIsSmall {
		device.VRAM = tooLittleMemory
	}
	m.usual = policy.Policy{Floor: highFloor, Slots: 1}
	m.Config.Workers.Start = meshtest.Cheat(meshtest.Call.Honest).StartAs(device)
	if r == theSubject {
		m.usual.Floor = lowFloor
		m.Config.Workers.Start = w.subjectWorkers(device)
	}
	m.Config.Policy = m.usual
	m.Config.Operator = w.operator.ID()
	m.Config.SaveEvery = h.saveEvery
	return m
}

func (w *world) subjectWorkers(device kernel.Info) sandbox.StartFunc {
	start := meshtest.WrongWhere(func(sum int) bool {
		w.reach(point{subjectStep, site{at: w.subject}})
		return w.wrongFrom > 0 && sum >= w.wrongFrom
	}).StartAs(device)
	if !w.overbills {
		return start
	}
	return meshtest.Forger{Result: w.overbill}.Around(start)
}

// overbill raises a bill above any that an honest provider could sign with the same trace. A cancelled run may honestly
// bill the call that was in progress, which its trace lacks.
func (w *world) overbill(r *sandbox.Result) {
	excess := r.Usage.Work / 4
	if r.End == sandbox.Cancelled && r.Usage.Work >= uint64(w.stepWork) {
		excess += uint64(w.stepWork)
	}
	r.Usage.Work += excess
}

// passProbation runs tasks that need no device, so that any gateway can check them at once.
func (w *world) passProbation(m *machine) {
	w.must(meshtest.RunJob(w.t.Context(), w.tenant.Client, client.Request{
		Module: meshtest.Guest{}.Wasm(), Shards: record.ProbationChecks, Needs: record.Needs{Node: m.Key.ID()},
		MaxPrice: meshtest.Price, MaxTotal: meshtest.Price,
	}))
}

// ownProviders makes the operator the owner of every node that sells.
func (w *world) ownProviders() {
	for _, m := range w.providers() {
		consent, err := record.Sign(m.Key, record.Owned{Owner: w.operator.ID()})
		w.must(err)
		_, err = w.tenant.AppendAs(w.t.Context(), w.operator,
			record.Entry{Kind: record.TypeOwn, Idem: consent.Ref(), Own: &record.Own{Node: &consent}})
		w.must(err)
	}
}

func (w *world) isSmall(m *machine) bool { return m.role == theOther && w.otherIsSmall }

func (w *world) providers() (list []*machine) {
	for _, m := range w.machines {
		if m.Config.Provider {
			list = append(list, m)
		}
	}
	return list
}

func (w *world) stake(m *machine) {
	_, err := w.tenant.Deposit(w.t.Context(), m.Key.ID(), bond, "bond")
	w.must(err)
	_, err = w.tenant.AppendAs(w.t.Context(), m.Key,
		record.Entry{Kind: record.TypeStake, Idem: record.Ref{1}, Stake: &record.Stake{Amount: bond}})
	w.must(err)
}

// setAsks gives the providers the asks of the setting.
func (w *world) setAsks() {
	for _, m := range w.providers() {
		switch {
		case w.isSmall(m):
		case w.asks == defaultAsks:
			m.usual.Floor, m.usual.DefaultFloor = 0, true
		case w.asks == equalAsks:
			m.usual.Floor = lowFloor
		case m != w.subject:
			m.usual.Floor = 2 * highFloor
		}
		if !m.isOff {
			m.Sell(m.policy())
		}
	}
}
