package billingtest

import (
	"fmt"
	"math/rand/v2"
	"time"
)

type jobKind string

const (
	plain    jobKind = "plain"
	resumed  jobKind = "resumed"  // the first provider is interrupted halfway
	streamed jobKind = "streamed" // a job reads the output of another, which is then erased
	pooled   jobKind = "pooled"
	served   jobKind = "served"
	durable  jobKind = "durable" // a durable service, whose first provider is often interrupted
)

type gatewayKind string

const (
	fast  gatewayKind = "fast"
	slow  gatewayKind = "slow"  // it cannot repeat a whole task within a minute
	small gatewayKind = "small" // it lacks the memory for any part of a task
)

// A withholding says what a cheat refuses to hand over.
type withholding string

const (
	nothing withholding = ""
	answers withholding = "answers" // to the Recompute RPC
	states  withholding = "states"  // it answers, but serves no blobs
	outputs withholding = "outputs" // it neither uploads nor serves any blob
)

// The asks of a mesh say what its providers want once the subject has had its chance to win the job.
type asks string

const (
	equalAsks   asks = ""
	defaultAsks asks = "default"
	dearerAsks  asks = "dearer" // the others ask more than the subject's lease pays
)

// A setting describes a mesh and its job. The subject is the provider that gets the job first.
type setting struct {
	kind                   jobKind
	verify, audited        bool
	snapshots, tightBudget bool
	large                  bool // the task has more than 10 s of work
	gateway                gatewayKind
	separateKeeper         bool
	checker                bool // another provider has passed its probation
	bonded                 bool // the subject has done so too, and its bond makes draws rare
	wrongFrom              int  // the subject miscalculates from this step on; zero means never
	overbills              bool
	withholds              withholding
	excuse                 fault         // with which the subject withholds
	sleeps, largeRequests  bool          // these concern a durable service
	callersExit            bool          // each of its calls has a client of its own
	isPreempted            bool          // by a job of a higher tier
	preemptionPause        time.Duration // shifts the calls against that
	hasOneFault            bool          // so every call must succeed

	asks         asks
	otherIsSmall bool // like a small gateway, the other provider lacks the memory for a task
	oneOwner     bool // of all providers
	gatewaySells bool
	gatewayHosts bool // it gets the job first, instead of the subject
}

func (s setting) cheats() bool { return s.wrongFrom > 0 || s.overbills }

// A class is a set of points at which an event can happen.
type class string

const (
	anyMessage   class = "message"
	checkMessage class = "message of a check"
	storedFile   class = "stored file"
	subjectStep  class = "step"
	callEnd      class = "reply or exit of a caller"
	afterwards   class = "pause afterwards" // the job and its checks have ended, or are stuck
)

// These durations of an event have special meanings.
const (
	forDays = 2 * day // the schedule's absence
	forGood = 1000 * day
)

// An event is something that happens at the nth point of a class. It has either a fault or an action.
type event struct {
	class  class
	n      int
	fault  fault
	action action
	target role
	lasts  time.Duration
}

func (e event) String() string {
	what := string(e.fault)
	if e.action != "" {
		what = fmt.Sprintf("%s: %s", e.target, e.action)
	}
	return fmt.Sprintf("at %s %d, %s (%v)", e.class, e.n, what, e.lasts)
}

// A schedule is all that a seed decides.
type schedule struct {
	setting
	absence time.Duration // the longer one outlasts the job's retention
	events  []event
}

func (s schedule) String() string {
	return fmt.Sprintf("%+v, absence %v, events %q", s.setting, s.absence, s.events)
}

type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

func pick[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

// firstDurableSeed is above the seeds that had found faults before there were durable services.
const firstDurableSeed = 10_000

// firstExitingSeed is above the seeds that had found faults before callers could exit.
const firstExitingSeed = 2000

// firstSmallMeshSeed is above the seeds that had found faults before the machines could differ.
const firstSmallMeshSeed = 8000

func newSchedule(seed uint64, isDurable bool) schedule {
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	s := schedule{setting: d.setting(), absence: pick(d, 2*day, 20*day)}
	// Other dice decide this, so that the seeds of other kinds keep their schedules.
	more := dice{rand.New(rand.NewPCG(seed, 1))}
	if more.oneIn(6) && seed >= firstDurableSeed || isDurable {
		s.kind, s.sleeps, s.largeRequests = durable, more.oneIn(4), more.oneIn(3)
		s.snapshots = !more.oneIn(4)
		s.callersExit = more.oneIn(3) && seed >= firstExitingSeed
	}
	if s.kind == resumed || (s.kind == pooled || s.kind == durable) && d.oneIn(2) {
		s.events = append(s.events, event{class: subjectStep, n: steps/2 + d.IntN(steps/2), target: theSubject,
			action: pick(d, crash, crash, switchOff, pause), lasts: pick(d, longOutage, longOutage, forDays)})
	}
	for range 1 + d.IntN(3) {
		s.events = append(s.events, d.event(s.kind))
	}
	if d.oneIn(3) {
		s.events = append(s.events,
			event{class: afterwards, n: 1, target: theSubject, action: pick(d, switchOff, closeWindow, freeCaches),
				lasts: pick(d, time.Second, forDays, forGood)},
			event{class: afterwards, n: 2, target: theTenant, action: pick(d, erase, orderCheck, challenge)})
	}
	if lab := (dice{rand.New(rand.NewPCG(seed, 2))}); seed >= firstSmallMeshSeed && !lab.oneIn(3) {
		lab.makeSmallMesh(&s)
	}
	for _, e := range s.events {
		s.audited = s.audited || e.action == challenge && s.kind != durable
		s.tightBudget = s.tightBudget || e.action == topUp && d.oneIn(2)
		s.bonded = s.bonded || e.action == orderCheck && d.oneIn(2)
	}
	return s
}

// makeSmallMesh turns a schedule into one of a few machines that nobody has tuned for checks.
func (d dice) makeSmallMesh(s *schedule) {
	s.gateway = pick(d, small, small, s.gateway)
	s.checker = d.oneIn(3)
	s.asks = pick(d, defaultAsks, defaultAsks, dearerAsks)
	s.otherIsSmall, s.oneOwner, s.gatewaySells = d.oneIn(5), d.oneIn(4), d.oneIn(4)
	switch d.IntN(4) {
	case 0:
		s.events = append(s.events,
			event{class: subjectStep, n: 1 + d.IntN(steps), target: theSubject, action: drain, lasts: forDays})
	case 1:
		s.events = append(s.events, d.shutdown(1+d.IntN(steps))...)
	}
}

// shutdown returns the events by which the machines are switched off cleanly at a step, in any order.
func (d dice) shutdown(step int) (events []event) {
	roles := []role{theGateway, theSubject, theOther}
	for _, i := range d.Perm(len(roles)) {
		events = append(events, event{class: subjectStep, n: step, target: roles[i], action: switchOff, lasts: longOutage})
	}
	return events
}

func (d dice) setting() setting {
	s := setting{
		kind: pick(d, plain, resumed, streamed, pooled, served), verify: d.oneIn(3), large: d.oneIn(2),
		gateway: pick(d, fast, fast, slow, small), separateKeeper: d.oneIn(8), bonded: d.oneIn(16),
	}
	s.snapshots = s.kind == resumed || d.oneIn(2)
	s.checker = d.oneIn(5) != (s.gateway == small)
	if d.oneIn(2) {
		return s
	}
	s.wrongFrom = pick(d, 0, 1, 1, steps-2)
	s.overbills = s.wrongFrom == 0
	if d.oneIn(3) {
		s.withholds = pick(d, answers, states, outputs)
		s.excuse = d.fault()
	}
	return s
}

func (d dice) fault() fault {
	return pick(d, diskFull, diskFull, silence, silence, hangUp, overQuota, internal, invalid, denied, notFound, noMatch,
		unverified, unavailable)
}

// longOutage exceeds the time for which a gateway waits for a silent provider.
const longOutage = 15 * time.Second

// pointsIn returns about how many points of a class a job passes.
func pointsIn(c class, kind jobKind) int {
	points := map[class]int{anyMessage: 80, checkMessage: 6, storedFile: 12}[c]
	if kind != plain && c != checkMessage {
		points *= 2
	}
	return points
}

func (d dice) event(kind jobKind) event {
	e := event{class: pick(d, anyMessage, anyMessage, anyMessage, checkMessage, storedFile)}
	e.n = 1 + d.IntN(pointsIn(e.class, kind))
	e.lasts = pick(d, time.Millisecond, 2*time.Second, longOutage)
	switch d.IntN(6) {
	case 0, 1:
		e.fault = d.fault()
	case 2, 3:
		e.target = pick(d, theSubject, theSubject, theOther, theGateway, theGateway)
		e.action = pick(d, crash, crash, switchOff, disconnect, fillDisk)
	case 4:
		e.target = pick(d, theSubject, theSubject, theOther)
		e.action = pick(d, pause, drain, closeWindow, refuseTenant, refuseTier, raisePrice, limitResources, freeCaches)
	case 5:
		e.target = theTenant
		e.action = pick(d, cancel, cancelAfterStep, stop, erase, orderCheck, challenge, topUp)
	}
	if e.target == theSubject && d.oneIn(4) {
		e.lasts = pick(d, forDays, forDays, forGood)
	}
	return e
}
