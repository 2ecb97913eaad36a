package market

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// A NoMatchError explains why no provider can run a task, and suggests changes to the job. It normally means that
// waiting will not help. The exception is Book.Explain, which also returns it for tasks that are still waiting.
type NoMatchError struct {
	Counts   map[Reason]int // number of excluded nodes per reason; a node counts only under its first reason
	Nodes    int            // nodes with a valid or recently expired advert
	Nearest  []Relaxation   // single changes that would help, most effective first
	text     string
	combined string // flags that together make one node fit, if no single change does
	advice   string // what else could help, if no flags are known to
}

// A Relaxation is one change to a job's requirements that would make more nodes eligible.
type Relaxation struct {
	Reason Reason
	Flags  string        // flags for `meshctl submit`, such as --max-price 0.40
	Fits   int           // nodes that would fit
	Price  record.Amount // lowest ask among those nodes, per hour of reference-GPU work
}

// Error returns a message that gives the number of excluded nodes for each reason. Semicolons separate them.
func (e *NoMatchError) Error() string { return e.text }

// Next returns the flags that would make the most nodes eligible, or an empty string.
func (e *NoMatchError) Next() string {
	if len(e.Nearest) == 0 {
		return e.combined
	}
	return e.Nearest[0].Flags
}

// Advice returns what the tenant should try: the flags of Next, or else what a provider would have to change.
func (e *NoMatchError) Advice() string { return cmp.Or(e.Next(), e.advice) }

// A Refusal is a provider's own reason to decline a job, which its advert does not show.
type Refusal struct {
	Why    string
	Advice string // may be empty
}

// A census classifies candidates by whether they can run t.
type census struct {
	t        Task
	now      record.Millis
	p        record.Params
	all      []Candidate
	declined map[record.NodeID]bool
	refusal  Refusal // the reason that one of the declining nodes gave
	fits     []fit   // devices that can start t now, lowest score first
	avoided  []fit   // eligible nodes on which an earlier attempt of the task was lost
	// worthWaiting reports whether a busy node has not lost the task, and so is better than the avoided ones.
	worthWaiting bool
	busy         int // nodes that fit once a slot or window opens
	expired      int // nodes that fit except for an expired advert; they may return
	nodes        int
	counts       map[Reason]int
	single       map[Reason][]Candidate // nodes excluded by exactly one permanent reason
	absent       absentees
	smallCPU     bool                          // a node under TooSmall is a CPU
	devices      map[record.NodeID][]Candidate // all by node, once wouldFit has needed it
	closest      *Candidate                    // the node with the fewest permanent reasons, among those with several
	closestWhy   reasonSet
}

type fit struct {
	*Candidate
	score record.Amount
}

// add classifies the devices of one node. The node is counted once, by the device that is closest to fitting.
func (n *census) add(devices []Candidate, declined bool) {
	var best *Candidate
	var bad reasonSet
	for i := range devices {
		c := &devices[i]
		why, score := assess(&n.t, c, n.now, n.p)
		why.add(Declined, declined)
		switch why {
		case 0:
			n.fits = append(n.fits, fit{c, score})
		case 1 << Avoided:
			n.avoided = append(n.avoided, fit{c, score})
		}
		if best == nil || why.distance() < bad.distance() {
			best, bad = c, why
		}
	}
	n.nodes++
	if bad == 0 {
		return
	}
	lasting := bad &^ transientReasons
	reason := cmp.Or(lasting, bad&^(1<<Avoided), bad).first() // An avoided node gets the task if no other can.
	n.counts[reason]++
	n.smallCPU = n.smallCPU || bad.has(TooSmall) && best.Advert.Device.Backend == "cpu"
	n.absent.add(best.absence(n.now), reason)
	if lasting&(lasting-1) != 0 && lasting&(1<<Stale|1<<WrongNode|1<<NotListed) == 0 &&
		(n.closest == nil || bits.OnesCount32(uint32(lasting)) < bits.OnesCount32(uint32(n.closestWhy))) {
		n.closest, n.closestWhy = best, lasting
	}
	switch {
	case lasting == 0 && bad != 1<<Avoided:
		n.busy++
		n.worthWaiting = n.worthWaiting || bad&(1<<Avoided) == 0
	case lasting == 1<<Stale:
		n.expired++
	}
	if lasting&(lasting-1) == 0 && lasting != 0 {
		n.single[lasting.first()] = append(n.single[lasting.first()], *best)
	}
}

// neverFits reports whether no node can run the task, now or later.
func (n *census) neverFits() bool { return len(n.fits)+len(n.avoided)+n.busy == 0 }

func (n *census) noMatch() *NoMatchError {
	e := &NoMatchError{Counts: n.counts, Nodes: n.nodes}
	for _, r := range slices.Sorted(maps.Keys(n.single)) {
		if x, ok := n.relax(r, n.single[r]); ok {
			e.Nearest = append(e.Nearest, x)
		}
	}
	slices.SortStableFunc(e.Nearest, func(a, b Relaxation) int { return b.Fits - a.Fits })
	reasons := strings.Join(n.explain(e), "; ")
	e.text = "no provider fits: " + reasons
	if !n.neverFits() {
		e.text = "no provider is free: " + reasons
	}
	if n.nodes == 0 {
		e.text = "no provider fits: none is connected"
	}
	if n.neverFits() && e.Next() == "" {
		e.advice = cmp.Or(n.refusal.Advice, n.providerAdvice())
	}
	return e
}

// explain returns a phrase for each reason. If there are several, each names the flags that would remove it. If no
// single change helps, explain adds the other reasons of the closest node, and sets e.combined.
func (n *census) explain(e *NoMatchError) (phrases []string) {
	flags, extra := map[Reason]string{}, reasonSet(0)
	for _, x := range e.Nearest {
		flags[x.Reason] = x.Flags
	}
	if len(e.Nearest) == 0 && n.neverFits() {
		if x, ok := n.bestRemedy(); ok {
			flags, e.combined = x.changes, x.flags()
		}
		for s := n.closestWhy; s != 0; s &= s - 1 {
			extra.add(s.first(), n.counts[s.first()] == 0)
		}
	}
	add := func(r Reason, phrase string) {
		if flags[r] != "" && (len(n.counts) > 1 || extra != 0) {
			phrase += " (try " + flags[r] + ")"
		}
		phrases = append(phrases, phrase)
	}
	for _, r := range slices.Sorted(maps.Keys(n.counts)) {
		present := n.counts[r]
		if int(r) < len(n.absent.under) {
			present -= n.absent.under[r]
		}
		if present > 0 {
			add(r, n.describeReason(r, present))
		}
	}
	phrases = append(phrases, n.absent.describe()...)
	for ; extra != 0; extra &= extra - 1 {
		add(extra.first(), "the closest also "+strings.TrimPrefix(n.describeReason(extra.first(), 1), "1 "))
	}
	return phrases
}

func counted(nodes int, single, plural string) string {
	if nodes == 1 {
		return "1 " + single
	}
	return fmt.Sprintf("%d %s", nodes, plural)
}

// describeReason returns a phrase about the nodes excluded for reason r, such as "2 are outside region eu".
func (n *census) describeReason(r Reason, nodes int) string {
	need := n.t.Terms.Needs
	one := func(single, plural string) string { return counted(nodes, single, plural) }
	switch r {
	case Stale:
		return one("no longer answers", "no longer answer")
	case WrongNode:
		return one("is", "are") + " not node " + need.Node.Short()
	case WrongRegion:
		return one("is", "are") + " outside region " + need.Region
	case WrongTier:
		return one("does", "do") + " not offer tier " + n.t.Terms.Tier.String() + becauseOf("tiers")
	case WrongModel:
		return one("is", "are") + " not of model " + need.Model
	case TooSmall:
		text := one("has", "have") + " less than " + formatBytes(need.VRAM) + " VRAM"
		if n.smallCPU {
			text += becauseOf("--cpu-memory")
		}
		return text
	case TooFewGPUs:
		return one("has", "have") + fmt.Sprintf(" fewer than %d GPUs", need.GPUs)
	case Simulated:
		return one("is", "are") + " simulated, which this mesh does not allow"
	case NoWindow:
		return one("has", "have") + " no window long enough" + becauseOf("hours")
	case TooFar:
		if near := n.t.Nearby; near != nil {
			return one("was", "were") + fmt.Sprintf(" not measured within %d ms of you", near.Max)
		}
		return one("is", "are") + fmt.Sprintf(" farther than %d ms", need.MaxRTT)
	case Unreliable:
		return one("is", "are") + fmt.Sprintf(" less reliable than %s", formatPPM(need.Reliability))
	case TooExpensive:
		most := Ceiling(n.t, n.p)
		whose := ""
		if most == n.p.Reserve {
			whose = ", the highest price of this mesh"
		}
		return one("asks", "ask") + " more than " + formatCredits(most) + " cr/GPU-h" + whose + n.nearestAsk() +
			becauseOf("floor")
	case Later:
		return one("has", "have") + " a window long enough later"
	case Outdated:
		return one("must", "must") + " upgrade meshctl to run this job"
	case Inexact:
		return one("has", "have") + " not passed the self-test for exact results"
	case NoOwnKernels:
		return one("runs", "run") + " no own kernels, because of an older meshctl or a self-test that has not passed"
	case NoArrayKernels:
		return one("runs", "run") + " no arrays, because of an older meshctl or a device without float64"
	case KernelsClosed:
		return one("does", "do") + " not run the kernels of strangers" + becauseOf("own-kernels")
	case Untested, Untestable, Refuted, LacksBadge, WeakIsolation, NotListed:
		return one(n.describeTrust(r))
	case Declined:
		text := one("declines", "decline") + " this job"
		if n.refusal.Why != "" {
			text += ": " + strings.ReplaceAll(n.refusal.Why, ";", ",")
		}
		return text
	}
	return one("is busy", "are busy")
}

func becauseOf(setting string) string { return ", because of the provider's " + setting }

func (n *census) nearestAsk() string {
	expensive := n.single[TooExpensive]
	if len(expensive) == 0 {
		return ""
	}
	return " (nearest asks " + formatCredits(n.t.lowestRate(expensive)) + ")"
}

func (t *Task) lowestRate(cs []Candidate) record.Amount {
	best := record.Amount(1<<64 - 1)
	for _, c := range cs {
		best = min(best, t.rate(&c))
	}
	return best
}

// The relax method is given candidates that were excluded for reason r. It returns the smallest change to the job
// that would make at least one of them eligible.
func (n *census) relax(r Reason, cs []Candidate) (Relaxation, bool) {
	slices.SortFunc(cs, func(a, b Candidate) int {
		return cmp.Or(cmp.Compare(n.t.rate(&a), n.t.rate(&b)), bytes.Compare(a.ID[:], b.ID[:]))
	})
	first := cs[0].Advert
	switch r {
	case WrongRegion:
		if first.Region == "" { // A flag takes no empty value.
			break
		}
		return n.tryRelaxation(r, "--region "+shellQuote(first.Region), cs, func(t *Task) {
			t.Terms.Needs.Region = first.Region
		})
	case WrongModel:
		if first.Device.Model == "" {
			break
		}
		return n.tryRelaxation(r, "--gpu "+shellQuote(first.Device.Model), cs, func(t *Task) {
			t.Terms.Needs.Model = first.Device.Model
		})
	case WrongTier:
		for tier := record.Bronze; tier <= record.Gold; tier++ {
			if x, ok := n.tryRelaxation(r, "--tier "+tier.String(), cs, func(t *Task) { t.Terms.Tier = tier }); ok {
				return x, true
			}
		}
	case TooSmall:
		most := slices.MaxFunc(cs, func(a, b Candidate) int {
			return cmp.Compare(a.Advert.Device.VRAM, b.Advert.Device.VRAM)
		}).Advert.Device.VRAM
		if most == 0 {
			break
		}
		return n.tryRelaxation(r, "--min-vram "+humanize.SizeFlag(most), cs, func(t *Task) { t.Terms.Needs.VRAM = most })
	case TooFar:
		return n.relaxRTT(cs)
	case Unreliable:
		most := uint32(0)
		for _, c := range cs {
			most = max(most, c.Standing.Reliability())
		}
		if most == 0 {
			break
		}
		return n.tryRelaxation(r, "--min-reliability "+formatPPM(most), cs, func(t *Task) {
			t.Terms.Needs.Reliability = most
		})
	case TooExpensive:
		if x, ok := n.relaxPrice(cs); ok || !n.t.Tiered {
			return x, ok
		}
		for tier := min(n.t.Terms.Tier, record.Gold); tier > record.Bronze; tier-- {
			lower := tier - 1
			if x, ok := n.tryRelaxation(r, "--tier "+lower.String(), cs, func(t *Task) { t.Terms.Tier = lower }); ok {
				return x, true
			}
		}
	case LacksBadge, WeakIsolation:
		return n.relaxTrust(r, cs)
	}
	return Relaxation{}, false
}

// relaxRTT suggests raising --max-rtt to the lowest known round-trip time among the candidates.
func (n *census) relaxRTT(cs []Candidate) (Relaxation, bool) {
	least := record.Millis(-1)
	for _, c := range cs {
		if c.RTT >= 0 && (least < 0 || c.RTT < least) {
			least = c.RTT
		}
	}
	if least < 0 || n.t.Nearby != nil { // Relaxations are public, and the tenant's round trips are not.
		return Relaxation{}, false
	}
	return n.tryRelaxation(TooFar, fmt.Sprintf("--max-rtt %dms", least), cs, func(t *Task) {
		t.Terms.Needs.MaxRTT = least
	})
}

// tryRelaxation applies the given change to a copy of the task and counts the candidates that become eligible.
func (n *census) tryRelaxation(r Reason, flags string, cs []Candidate, change func(*Task)) (Relaxation, bool) {
	t := n.t
	change(&t)
	var in []Candidate
	for _, c := range cs {
		if n.wouldFit(&t, c) {
			in = append(in, c)
		}
	}
	return Relaxation{Reason: r, Flags: flags, Fits: len(in), Price: t.lowestRate(in)}, len(in) > 0
}

// wouldFit reports whether a candidate's node could run a changed task, now or after a wait.
func (n *census) wouldFit(t *Task, c Candidate) bool {
	if c.group != nil { // The cached group and its reasons apply only to the unchanged task.
		if n.devices == nil {
			n.devices = map[record.NodeID][]Candidate{}
			for devices := range byNode(n.all) {
				n.devices[devices[0].ID] = devices
			}
		}
		c = t.groups(n.devices[c.ID], n.now, n.p)[0]
	}
	return misfits(t, &c, n.now, n.p)&^transientReasons == 0
}

// relaxPrice suggests the --max-price and --max-total at which the cheapest candidate becomes eligible. It returns
// false if that price exceeds the mesh's reserve price.
func (n *census) relaxPrice(cs []Candidate) (Relaxation, bool) {
	low := maxRate
	for _, c := range cs {
		low = min(low, minCeiling(n.t, c))
	}
	t := n.t
	if !t.raiseCeiling(low, n.p) {
		return Relaxation{}, false
	}
	return n.tryRelaxation(TooExpensive, priceFlags(n.t.Terms, t.Terms), cs, func(u *Task) { u.Terms = t.Terms })
}

// raiseCeiling raises the task's limits until its ceiling is at least low. It returns false if the mesh allows no such
// price.
func (t *Task) raiseCeiling(low record.Amount, p record.Params) bool {
	if low > p.Reserve || low == maxRate {
		return false
	}
	if cent := (low + 9_999) / 10_000 * 10_000; cent <= p.Reserve {
		low = cent // round up to two decimals for readability
	}
	t.Terms.MaxPrice = max(t.Terms.MaxPrice, low)
	if Ceiling(*t, p) < low {
		each := record.MulDiv(uint64(low), uint64(t.work()), hour) + 1
		t.Terms.MaxTotal = record.Amount(each) * record.Amount(max(t.Terms.Shards, 1))
	}
	return true
}

// priceFlags returns the flags that turn one job's limits on its price into another's.
func priceFlags(from, to record.Job) string {
	var flags []string
	if to.MaxPrice != from.MaxPrice {
		flags = append(flags, "--max-price "+formatCredits(to.MaxPrice))
	}
	if to.MaxTotal != from.MaxTotal {
		flags = append(flags, "--max-total "+formatCredits(to.MaxTotal))
	}
	return strings.Join(flags, " ")
}

// minCeiling returns the lowest price ceiling at which candidate c is eligible. Raising the ceiling also raises the
// candidate's penalty, but by less. Eligibility is therefore monotonic, and binary search finds the answer.
func minCeiling(t Task, c Candidate) record.Amount {
	ask := t.rate(&c)
	if ask >= maxRate {
		return maxRate
	}
	low, high := ask, maxRate
	for low < high {
		if mid := low + (high-low)/2; saturatingAdd(ask, penalty(&t, &c, mid)) <= mid {
			high = mid
		} else {
			low = mid + 1
		}
	}
	return low
}

// formatCredits formats an amount without trailing zeros, but with at least two decimals.
func formatCredits(a record.Amount) string {
	s := a.String()
	for strings.HasSuffix(s, "0") && len(s)-strings.IndexByte(s, '.') > 3 {
		s = s[:len(s)-1]
	}
	return s
}

// shellQuote quotes an untrusted string if it has characters that a shell or terminal might interpret.
func shellQuote(s string) string {
	for _, r := range s {
		if !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '-' {
			return strconv.Quote(s)
		}
	}
	return cmp.Or(s, `""`)
}

// formatPPM formats parts per million as a decimal fraction, the form that flags accept.
func formatPPM(ppm uint32) string { return formatCredits(record.Amount(ppm)) }

func formatBytes(b uint64) string {
	for _, u := range []struct {
		of   uint64
		name string
	}{{1 << 30, "GiB"}, {1 << 20, "MiB"}, {1 << 10, "KiB"}} {
		if b >= u.of && b%u.of == 0 {
			return fmt.Sprintf("%d %s", b/u.of, u.name)
		}
	}
	return fmt.Sprintf("%d B", b)
}
