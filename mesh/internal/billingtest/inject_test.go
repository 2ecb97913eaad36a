package billingtest

import (
	"slices"
	"sync"
	"syscall"
	"time"

	"idlemesh/ledger/record"
)

// A site is an RPC of one machine, or its disk.
type site struct {
	at   *machine
	verb string
}

const diskWrite = "write"

// A point is a moment at which an event can happen.
type point struct {
	class class
	site
}

// An outcome is what happens at a point.
type outcome struct {
	fired bool
	fault fault
}

// A lastingFault recurs at its site for some time.
type lastingFault struct {
	fault fault
	until time.Time
}

// A firing is an event that has happened.
type firing struct {
	event
	site
	time record.Millis
}

// An injector counts the points that a world passes.
type injector struct {
	mu      sync.Mutex
	armed   bool
	passed  map[class]int
	lasting map[site]lastingFault
	fired   []firing
}

func (in *injector) arm(on bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.armed = on
}

func (in *injector) firings() []firing {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.fired)
}

// reach fires the events that are due at a point. It never blocks, because its caller may hold a node's locks.
func (w *world) reach(p point) (o outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.armed || w.hasOneFault && w.tenant.current.Load() == nil { // A failed submission has no call to lose.
		return o
	}
	w.passed[p.class]++
	if *showAll {
		w.logf("%s %d: %v %s", p.class, w.passed[p.class], p.at, p.verb)
	}
	for _, e := range w.events {
		if e.class != p.class || e.n != w.passed[p.class] {
			continue
		}
		w.logf("%v [%v %s]", e, p.at, p.verb)
		o.fired = true
		w.fired = append(w.fired, firing{e, p.site, record.At(time.Now())})
		if e.fault != "" {
			w.lasting[p.site] = lastingFault{e.fault, time.Now().Add(e.lasts)}
			continue
		}
		if e.action == crash { // Nothing may leave the machine after this point.
			w.machines[e.target].isolate(true)
		}
		w.todo <- func() { w.perform(e) }
	}
	if f := w.lasting[p.site]; time.Now().Before(f.until) {
		o.fault = f.fault
	}
	return o
}

// onMessage returns the fault for a request to a machine, or for a reply to it.
func (w *world) onMessage(at *machine, from record.NodeID, verb string, isReply bool) fault {
	if from == w.operator.ID() {
		return ""
	}
	var f fault
	if !isPeriodic(verb) {
		f = w.reach(point{anyMessage, site{at, verb}}).fault
	}
	if verb == "recompute" || verb == "pool-message" || verb == blobGet && at.role != theGateway {
		f = w.reach(point{checkMessage, site{at, verb}}).fault
	}
	switch {
	case f == "" && !isReply && w.hasBegun.Load():
		return w.refusalOfCheat(at, from, verb)
	case f == notFound && isReply && verb == "serve":
		return unavailable // A provider that denied a request which it has run would not be honest.
	case isLedgerRPC(verb) && !slices.Contains([]fault{"", silence, hangUp, diskFull, internal}, f):
		return unavailable // A keeper may fail, but it is trusted not to lie about the rules.
	}
	return f
}

// isPeriodic reports whether nodes repeat an RPC regardless of any job. Such messages are lost only with all others.
func isPeriodic(verb string) bool {
	return slices.Contains([]string{"health", "hello", "status", "members", "ping", "advertise/2", "advertise/3"}, verb)
}

func isLedgerRPC(verb string) bool {
	return slices.Contains([]string{"append", "head", "query", "follow", "balance", "facts", "prove"}, verb)
}

// refusalOfCheat returns the fault by which the subject withholds something.
func (w *world) refusalOfCheat(at *machine, from record.NodeID, verb string) fault {
	switch {
	case w.withholds == outputs && verb == blobPut && from == w.subject.Key.ID():
		return diskFull // The subject's unmodified code then sends its receipt without the upload.
	case at != w.subject || w.withholds == nothing:
		return ""
	case w.withholds == answers && verb == "recompute", w.withholds != answers && verb == blobGet:
		return w.excuse
	}
	return ""
}

// onWrite returns the error of a write to a machine's blob store.
func (w *world) onWrite(at *machine) error {
	switch f := w.reach(point{storedFile, site{at, diskWrite}}).fault; {
	case f == diskFull || f == overQuota || at.full.Load():
		return syscall.ENOSPC
	case f != "" || at.crashed.Load():
		return syscall.EIO
	}
	return nil
}
