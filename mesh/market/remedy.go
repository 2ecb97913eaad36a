package market

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// A remedy is a set of changes to a job's flags, and the task that results from them. The search tries to fit one node
// at a time, so it finds a remedy whenever some choice of flags makes any node fit.
type remedy struct {
	task    Task
	changes map[Reason]string // the flags that remove each reason, or "without --flag"
}

// flags returns the changes in the form "--flag value --flag value without --flag".
func (x remedy) flags() string {
	var set, unset []string
	for _, r := range slices.Sorted(maps.Keys(x.changes)) {
		if change := x.changes[r]; strings.HasPrefix(change, "without") {
			unset = append(unset, change)
		} else {
			set = append(set, change)
		}
	}
	return strings.Join(append(set, unset...), " ")
}

// cost ranks remedies. Leaving the nodes that the tenant has named is the last resort.
func (x remedy) cost() int {
	if x.changes[WrongNode] != "" || x.changes[NotListed] != "" {
		return len(reasons) + len(x.changes)
	}
	return len(x.changes)
}

// bestRemedy returns the fewest changes after which some node fits, now or after a wait.
func (n *census) bestRemedy() (best remedy, found bool) {
	var bestNode record.NodeID
	for devices := range byNode(n.all) {
		node := devices[0].ID
		if n.declined[node] {
			continue
		}
		x, ok := n.remedyFor(devices)
		if ok && (!found || cmp.Or(x.cost()-best.cost(), slices.Compare(node[:], bestNode[:])) < 0) {
			best, bestNode, found = x, node, true
		}
	}
	return best, found
}

// remedyFor returns the changes after which one node fits. The tier and the number of GPUs affect several reasons at
// once, so each of their values is tried, beginning with the job's own.
func (n *census) remedyFor(devices []Candidate) (remedy, bool) {
	terms := n.t.Terms
	wanted := terms.Needs.DeviceCount()
	for count := min(wanted, len(devices)); count > 0; count-- {
		for _, tier := range slices.Compact([]record.Tier{terms.Tier, record.Bronze, record.Silver, record.Gold}) {
			for from := range len(devices) - count + 1 {
				x := remedy{n.t, map[Reason]string{}}
				if count != wanted {
					x.task.Terms.Needs.GPUs = uint32(count)
					x.changes[TooFewGPUs] = fmt.Sprint("--gpus ", count)
				}
				if tier != terms.Tier {
					x.task.Terms.Tier = tier
					x.changes[WrongTier] = "--tier " + tier.String()
				}
				if n.complete(&x, devices[from:from+count]) {
					return x, true
				}
			}
		}
	}
	return remedy{}, false
}

// complete adds changes to a remedy until each of the devices fits, and reports whether they all do.
func (n *census) complete(x *remedy, devices []Candidate) bool {
	for range len(reasons) { // One change can undo another, so the number of rounds is bounded.
		fitting := 0
		for i := range devices {
			c := &devices[i]
			bad := misfits(&x.task, c, n.now, n.p) &^ transientReasons
			if bad == 0 {
				fitting++
			} else if !n.remove(x, cmp.Or(bad&^(1<<TooExpensive), bad).first(), c) { // The other flags affect the price.
				return false
			}
		}
		if fitting == len(devices) {
			return true
		}
	}
	return false
}

// remove changes the flag that excludes a device for one reason. It returns false if no flag does.
func (n *census) remove(x *remedy, r Reason, c *Candidate) bool {
	need, a := &x.task.Terms.Needs, &c.Advert
	switch r {
	case WrongNode:
		need.Node = record.NodeID{}
		x.set(r, "--node", "", false)
	case WrongRegion:
		x.setRegion(a.Region)
	case WrongModel:
		x.setModel(a.Device.Model)
	case TooSmall:
		x.setVRAM(a.Device.VRAM)
	case NoWindow:
		return n.fitWindow(x, c)
	case TooFar:
		x.allowDistance(c)
	case Unreliable:
		need.Reliability = c.Standing.Reliability()
		x.set(r, "--min-reliability", formatPPM(need.Reliability), need.Reliability > 0)
	case TooExpensive:
		return n.afford(x, c)
	case Inexact:
		need.Features &^= record.FeatureExact
		x.set(r, "--exact", "", false)
		if x.task.Terms.Check == record.CheckAll { // Only an exact device can be checked in full.
			x.task.Terms.Check = record.CheckSample
			x.changes[r] += " without --verify"
		}
	case Untestable, Refuted:
		return x.avoidDoubt(c)
	case LacksBadge, WeakIsolation, NotListed:
		return x.lowerTrust(r, c)
	default:
		return false
	}
	return true
}

// set records the change of a flag that removes a reason. If hasValue is false, the change is to leave the flag out.
func (x *remedy) set(r Reason, flag, value string, hasValue bool) {
	x.changes[r] = "without " + flag
	if hasValue {
		x.changes[r] = flag + " " + value
	}
}

func (x *remedy) setRegion(region string) {
	x.task.Terms.Needs.Region = region
	x.set(WrongRegion, "--region", shellQuote(region), region != "")
}

func (x *remedy) setModel(model string) {
	x.task.Terms.Needs.Model = model
	x.set(WrongModel, "--gpu", shellQuote(model), model != "")
}

func (x *remedy) setVRAM(bytes uint64) {
	x.task.Terms.Needs.VRAM = bytes
	x.set(TooSmall, "--min-vram", humanize.SizeFlag(bytes), bytes > 0)
}

// allowDistance raises or removes --max-rtt so that the device is near enough. If the tenant has measured the round
// trips itself, it removes the flag instead of naming a value, because the gateway stores a job's error and must not
// store those measurements.
func (x *remedy) allowDistance(c *Candidate) {
	t := &x.task
	t.Terms.Needs.MaxRTT = 0
	if t.Nearby != nil {
		t.Nearby = new(*t.Nearby)
		t.Nearby.Max = 0
	} else if c.RTT > 0 {
		t.Terms.Needs.MaxRTT = c.RTT
	}
	x.set(TooFar, "--max-rtt", fmt.Sprintf("%dms", c.RTT), t.Terms.Needs.MaxRTT > 0)
}

// avoidDoubt changes the job so that it no longer depends on something that the device advertises but no test confirms.
func (x *remedy) avoidDoubt(c *Candidate) bool {
	switch e, need := c.Evidence, x.task.Terms.Needs; {
	case e.Excluded():
		return false
	case e.Speed > Pending && need.Model != "":
		x.setModel("")
	case e.Memory > Pending && need.VRAM > e.ProvenMemory:
		x.setVRAM(e.ProvenMemory)
	default:
		x.setRegion("")
	}
	return true
}

// lowerTrust relaxes the job's --badge, --isolation or --provider, whichever causes the reason r, to what the device
// meets. It reports false if no flag is the cause.
func (x *remedy) lowerTrust(r Reason, c *Candidate) bool {
	need := &x.task.Terms.Needs
	if need.Trust == nil || r == LacksBadge && need.Trust.Badge <= c.Evidence.Badge { // The tier requires the badge.
		return false
	}
	trust := new(*need.Trust)
	need.Trust = trust
	switch r {
	case LacksBadge:
		trust.Badge = c.Evidence.Badge
		x.set(r, "--badge", trust.Badge.String(), trust.Badge != record.NoBadge)
	case WeakIsolation:
		trust.Isolation = record.IsolationOf(c.Advert.Grade)
		x.set(r, "--isolation", trust.Isolation.String(), trust.Isolation != record.BasicIsolation)
	default:
		trust.Providers = nil
		x.set(r, "--provider", "", false)
	}
	return true
}

const minute record.Millis = 60_000

// afford raises the job's limits on its price. If the mesh's highest price is not enough, it also halves the time
// limit, because the penalty for the risk of losing a task grows with its length.
func (n *census) afford(x *remedy, c *Candidate) bool {
	for !x.task.raiseCeiling(minCeiling(x.task, *c), n.p) {
		half := record.Millis(x.task.Terms.Limits.Wall) / 2 / minute * minute
		if half == 0 {
			return false
		}
		x.setTimeout(n.withTimeout(x.task, half))
	}
	if flags := priceFlags(n.t.Terms, x.task.Terms); flags != "" {
		x.changes[TooExpensive] = flags
	}
	return true
}

// fitWindow changes the time limit so that a task fits one of the device's windows. A shorter limit fits a short
// window, and a longer one lets a task that may move wait for a later window.
func (n *census) fitWindow(x *remedy, c *Candidate) bool {
	wall := record.Millis(x.task.Terms.Limits.Wall)
	for _, w := range c.Advert.Windows {
		longest := (w.Until - max(w.From, n.now) - minute) / 11 * 10 // See fitsWindow for the margin.
		toReach := wall + w.From - x.task.Terms.Expires + 2*minute
		for _, limit := range []record.Millis{min(longest, wall), toReach} {
			if limit < minute {
				continue
			}
			t := n.withTimeout(x.task, limit/minute*minute)
			if _, ever := earliestStart(&t, c, n.now); ever {
				x.setTimeout(t)
				return true
			}
		}
	}
	return false
}

// withTimeout returns the task that a client would make with another time limit. A client lets a job start for an hour,
// plus that limit if its tasks may move.
func (n *census) withTimeout(t Task, limit record.Millis) Task {
	const firstStart = 55 * minute // This allows for the time since the submission.
	wall := record.Millis(t.Terms.Limits.Wall)
	if t.Terms.Retries+t.Terms.Preemptions > 0 && t.Terms.Expires > n.now+wall+firstStart {
		t.Terms.Expires += limit - wall
	}
	t.Terms.Limits.Wall = uint64(limit)
	return t
}

// setTimeout makes t, a result of withTimeout, the remedy's task, and records the change of the flag.
func (x *remedy) setTimeout(t Task) {
	x.task = t
	x.set(NoWindow, "--timeout", fmt.Sprintf("%dm", t.Terms.Limits.Wall/uint64(minute)), true)
}

// providerRemedies says what a provider can do about a reason that no flag removes.
var providerRemedies = [...]string{
	Stale:        "start its node",
	WrongTier:    "list more tiers in its policy",
	Simulated:    "offer a real device",
	NoWindow:     "offer longer hours, which are the windows in its policy",
	TooExpensive: "lower its floor",
	Declined:     "change its policy",
	Outdated:     "upgrade meshctl",
	Refuted:      "correct what its device claims",
	LacksBadge:   "earn a badge",

	NoOwnKernels:   "upgrade meshctl and test its device with meshctl doctor --full",
	NoArrayKernels: "upgrade meshctl and offer only devices that have float64",
	KernelsClosed:  "set own-kernels: true in its policy",
}

// NoFlagHelps ends the advice for a job that only a provider can help.
const NoFlagHelps = "no flag can help"

// providerAdvice says what the providers would have to change for a job that no flags can help.
func (n *census) providerAdvice() string {
	var bad reasonSet
	for i := range n.all {
		bad |= misfits(&n.t, &n.all[i], n.now, n.p)
		bad.add(Declined, n.declined[n.all[i].ID])
	}
	var steps []string
	for r, step := range providerRemedies {
		if step != "" && bad.has(Reason(r)) {
			steps = append(steps, step)
		}
	}
	if len(steps) == 0 {
		return "starting a provider with meshctl node run; " + NoFlagHelps
	}
	advice := "asking a provider to " + strings.Join(steps, ", or to ")
	if bad.has(Declined) || bad.has(Outdated) { // The book does not know which of the job's flags these depend on.
		return advice
	}
	return advice + "; " + NoFlagHelps
}
