package market

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"unicode"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
)

// A Reason says why a candidate cannot run a task. Zero means that it can.
type Reason uint8

// These are the reasons for excluding a candidate. Avoided, Busy, Later and Untested are temporary, so a task that
// meets only those waits instead of failing.
const (
	Stale          Reason = iota + 1 // the advert has expired
	WrongNode                        // not the node in Needs.Node
	WrongRegion                      // outside Needs.Region
	WrongTier                        // the owner does not sell the job's tier
	WrongModel                       // the GPU does not match Needs.Model
	TooSmall                         // less memory than Needs.VRAM
	Simulated                        // a simulated device, which this mesh does not allow
	NoWindow                         // The node has no availability window long enough for the task plus a safety margin.
	TooFar                           // the RTT is unknown or above Needs.MaxRTT or Nearby.Max
	Unreliable                       // The node's reliability is below Needs.Reliability.
	TooExpensive                     // the score exceeds the job's price ceiling
	Declined                         // the owner's policy rejects this job
	OtherOffer                       // the bid does not match the node's advert
	Avoided                          // An earlier attempt of this task was lost on this node.
	Busy                             // no slot is free
	Later                            // The node has a long enough window, but it opens later (before the job expires).
	Outdated                         // The node's release lacks a feature that the task requires.
	TooFewGPUs                       // The node has fewer devices than Needs.GPUs.
	Untested                         // The job depends on a claim that has yet to be tested.
	Untestable                       // The job depends on a claim that no test can support.
	Refuted                          // A test has refuted the device's speed or identity, or a claim that the job needs.
	LacksBadge                       // The node lacks the badge that the job or its tier requires.
	WeakIsolation                    // The node's isolation grade is below the job's.
	NotListed                        // Neither the node nor its owner is among the job's providers.
	Inexact                          // The job needs an exact device, and the node has one that has not proved to be.
	NoOwnKernels                     // The job has own kernels, and the node's release or device cannot run them.
	KernelsClosed                    // The job has own kernels, which the node runs only for its owner.
	NoArrayKernels                   // The job has arrays, and the node's release or device cannot compute them.
)

var reasons = [...]string{Stale: "stale-advert", WrongNode: "node", WrongRegion: "region", WrongTier: "tier",
	WrongModel: "gpu", TooSmall: "vram",
	Simulated: "simulated", NoWindow: "window", TooFar: "rtt", Unreliable: "reliability", TooExpensive: "price",
	Declined:   "declined",
	OtherOffer: "other-offer", Avoided: "avoided", Busy: "busy", Later: "later", Outdated: "outdated",
	TooFewGPUs: "gpus", Untested: "untested", Untestable: "untestable", Refuted: "refuted", LacksBadge: "badge",
	WeakIsolation: "isolation", NotListed: "provider", Inexact: "inexact",
	NoOwnKernels: "no-own-kernels", KernelsClosed: "own-kernels-off", NoArrayKernels: "no-array-kernels"}

// String returns the reason's name.
func (r Reason) String() string {
	if int(r) >= len(reasons) {
		return fmt.Sprintf("reason %d", uint8(r))
	}
	return reasons[r]
}

// MarshalText returns the reason's name.
func (r Reason) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// A reasonSet is a bit set of Reasons.
type reasonSet uint32

func (s reasonSet) has(r Reason) bool { return s>>r&1 == 1 }

func (s *reasonSet) add(r Reason, holds bool) {
	if holds {
		*s |= 1 << r
	}
}

// first returns the lowest-numbered reason, which is the one reported to users.
func (s reasonSet) first() Reason { return Reason(bits.TrailingZeros32(uint32(s))) }

const transientReasons = reasonSet(1<<Avoided | 1<<Busy | 1<<Later | 1<<Untested)

// Meets reports whether a node's advert, round-trip time and reliability satisfy the given needs and tier. It ignores
// price and load.
func Meets(need record.Needs, tier record.Tier, a record.Advert, rtt record.Millis, reliability uint32) bool {
	return unmet(&need, tier, &a, rtt) == 0 && reliability >= need.Reliability
}

func unmet(need *record.Needs, tier record.Tier, a *record.Advert, rtt record.Millis) (s reasonSet) {
	s.add(WrongRegion, !record.InRegion(a.Region, need.Region))
	s.add(WrongTier, !slices.Contains(a.Tiers, tier))
	s.add(WrongModel, !isModel(a.Device.Model, need.Model))
	s.add(TooSmall, a.Device.VRAM < need.VRAM)
	s.add(TooFar, need.MaxRTT > 0 && (rtt < 0 || rtt > need.MaxRTT))
	return s
}

// misfits returns every reason why candidate c cannot run task t at the given time.
func misfits(t *Task, c *Candidate, now record.Millis, p record.Params) reasonSet {
	s, _ := assess(t, c, now, p)
	return s
}

// The assess function returns the reasons why the candidate cannot run the task. It also returns the score that the
// candidate would get if it bid its advertised price.
func assess(t *Task, c *Candidate, now record.Millis, p record.Params) (s reasonSet, cost record.Amount) {
	need, a, limit := &t.Terms.Needs, &c.Advert, t.ceiling(p.Reserve)
	s, cost = unmet(need, t.Terms.Tier, a, c.RTT), score(t, c, a.Ask, limit)
	s |= c.distrust(need, t.Terms.Tier, p.Badges)
	s.add(Untested, c.LosesRent(p.Rent) && NeedsFullRent(&t.Terms))
	s.add(TooFar, !t.Nearby.Allows(c.ID))
	s.add(Unreliable, need.Reliability > 0 && c.Standing.Reliability() < need.Reliability)
	lacking := t.requires() & c.lacks()
	s.add(Outdated, lacking&^(record.FeatureExact|record.FeatureOwnKernels|record.FeatureArrayKernels) != 0)
	s.add(NoArrayKernels, lacking&record.FeatureArrayKernels != 0)
	s.add(Inexact, lacking&record.FeatureExact != 0)
	s.add(NoOwnKernels, lacking&record.FeatureOwnKernels != 0)
	s.add(KernelsClosed, t.Terms.HasOwnKernels() && !s.has(NoOwnKernels) && c.Lacks&record.FeatureOpenKernels != 0)
	s.add(Stale, a.Expires <= now)
	only := need.Node != record.NodeID{}
	s.add(WrongNode, only && c.ID != need.Node)
	s.add(Simulated, a.Device.Simulated && !p.AllowSimulated)
	start, ever := earliestStart(t, c, now)
	s.add(NoWindow, !ever)
	s.add(Later, start > now)
	s.add(TooExpensive, cost > limit)
	s.add(Avoided, !only && slices.Contains(t.Avoid, c.ID))
	s.add(Busy, c.free() == 0)
	if c.group != nil {
		s |= c.group.misfits
	}
	return s, cost
}

// The free method returns how many more tasks the candidate can take: its total slots minus the slots that this
// gateway is using. The free-slot count in the advert may be out of date, so it matters in only one case. If it is
// zero while this gateway uses no slots, the owner or another gateway must be using the node.
func (c *Candidate) free() uint32 {
	if c.group != nil {
		return c.group.free
	}
	if c.Busy >= c.Advert.Slots || c.Busy == 0 && c.Advert.Free == 0 {
		return 0
	}
	return c.Advert.Slots - c.Busy
}

// fitsWindow reports whether a run of the given length, started now, would end inside window w. It adds a margin of
// 10 % plus 5 seconds for estimation error, because a run is interrupted when its window ends.
func fitsWindow(w record.Window, now, span record.Millis) bool {
	return w.From <= now && now+span+span/10+5000 <= w.Until
}

// isModel reports whether the GPU model name contains the wanted text, ignoring case and punctuation.
func isModel(model, want string) bool {
	return strings.Contains(model, want) || strings.Contains(normalizeModel(model), normalizeModel(want))
}

// normalizeModel lower-cases a model name and strips punctuation, so that "RTX 4090", "rtx-4090" and "rtx4090" are
// equal.
func normalizeModel(model string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) && !unicode.IsDigit(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, model)
}

// lacks returns the features that a candidate does not have. The CPU's kernels define what is exact.
func (c *Candidate) lacks() record.Features {
	if d := c.Advert.Device; (kernel.Info{Backend: d.Backend, Simulated: d.Simulated}).OnCPU() {
		return c.Lacks &^ record.FeatureExact
	}
	return c.Lacks
}
