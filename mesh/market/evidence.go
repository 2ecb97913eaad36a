package market

import (
	"cmp"

	"idlemesh/ledger/record"
)

// A Doubt says why a provider's claim does not count. Zero means that it counts.
type Doubt uint8

// Doubts about a claim.
const (
	Pending   Doubt = iota + 1 // a test can still support the claim, so tasks wait for it
	Unproven                   // no test can support the claim
	Disproved                  // a test has refuted the claim
)

var doubtReasons = [...]Reason{Pending: Untested, Unproven: Untestable, Disproved: Refuted}

// Evidence is what the ledger says about a device's advert. The zero value takes the advert at its word.
type Evidence struct {
	ProvenMemory          uint64 // bytes to which Memory does not apply
	Speed, Memory, Region Doubt
	Duplicate             bool // another key sells the same device
	Badge                 record.Badge
}

// Excluded reports whether the device can win no job. A false speed makes its price per unit of work meaningless.
func (e Evidence) Excluded() bool { return e.Speed == Disproved || e.Duplicate }

// SetEvidence records the evidence about one of a node's devices.
func (b *Book) SetEvidence(id record.NodeID, index int, e Evidence) {
	if n := b.nodes[id]; n != nil && index < len(n.devices) {
		n.devices[index].evidence = e
	}
}

// BaseSpeed is the speed for which a device earns rent without a test, in ‰ of the reference GPU. CPUs reach it.
const BaseSpeed = 10

// LosesRent reports whether the device would earn more rent once it has passed a speed test.
func (c *Candidate) LosesRent(p record.RentParams) bool {
	return c.Evidence.Speed == Pending && c.Advert.Device.Speed > BaseSpeed && p.Charged()
}

// NeedsFullRent reports whether a job must wait for the test of a device that LosesRent. A lease keeps the rent that it
// began with, so a long one could otherwise hold a new GPU for weeks at the rent of a CPU.
func NeedsFullRent(terms *record.Job) bool { return terms.Limits.Wall > 3_600_000 }

// evidenceReasons are the reasons that do not keep a tenant from its own nodes.
const evidenceReasons = reasonSet(1<<Untested | 1<<Untestable | 1<<Refuted | 1<<LacksBadge)

// distrust returns the reasons why the evidence about c does not satisfy a job. A claim that the advert does not even
// make is left to unmet.
func (c *Candidate) distrust(need *record.Needs, tier record.Tier, p record.BadgeParams) (s reasonSet) {
	e, a := &c.Evidence, &c.Advert
	if e.Speed|e.Memory|e.Region != 0 {
		s.add(doubtReasons[e.Speed], e.Speed != 0 && need.Model != "" && isModel(a.Device.Model, need.Model))
		s.add(doubtReasons[e.Memory], e.Memory != 0 && need.VRAM > e.ProvenMemory && need.VRAM <= a.Device.VRAM)
		s.add(doubtReasons[e.Region], e.Region != 0 && need.Region != "" && record.InRegion(a.Region, need.Region))
	}
	s.add(Refuted, e.Excluded())
	s.add(LacksBadge, e.Badge < requiredBadge(need, tier, p))
	if need.Trust != nil {
		s.add(WeakIsolation, record.IsolationOf(a.Grade) < need.Trust.Isolation)
		s.add(NotListed, !need.Trust.Lists(c.ID, c.Owner))
	}
	return s
}

func requiredBadge(need *record.Needs, tier record.Tier, p record.BadgeParams) record.Badge {
	if need.Trust == nil {
		return p.Required(tier)
	}
	return max(need.Trust.Badge, p.Required(tier))
}

// Trusted reports whether the evidence about c satisfies the given needs and tier.
func (c Candidate) Trusted(need record.Needs, tier record.Tier, p record.Params) bool {
	return c.distrust(&need, tier, p.Badges) == 0
}

// Untested returns the devices that could run a job with these terms once they have passed a test.
func (b *Book) Untested(now record.Millis, terms record.Job) (list []Candidate) {
	t := Task{Terms: terms}
	for _, n := range b.nodes {
		for _, d := range n.devices {
			if d.evidence.Speed != Pending && d.evidence.Memory != Pending {
				continue
			}
			c := d.candidate(now)
			if bad := misfits(&t, &c, now, b.params); bad.has(Untested) && bad&^transientReasons == 0 {
				list = append(list, c)
			}
		}
	}
	return list
}

// relaxTrust suggests the highest badge or isolation grade that one of the candidates has, or a lower tier if the mesh
// requires the badge.
func (n *census) relaxTrust(r Reason, cs []Candidate) (Relaxation, bool) {
	trust := *cmp.Or(n.t.Terms.Needs.Trust, &record.Trust{})
	change := func(t *Task) { t.Terms.Needs.Trust = &trust }
	if r == WeakIsolation {
		trust.Isolation = record.BasicIsolation
		for _, c := range cs {
			trust.Isolation = max(trust.Isolation, record.IsolationOf(c.Advert.Grade))
		}
		return n.tryRelaxation(r, "--isolation "+trust.Isolation.String(), cs, change)
	}
	trust.Badge = record.NoBadge
	for _, c := range cs {
		trust.Badge = max(trust.Badge, c.Evidence.Badge)
	}
	if x, ok := n.tryRelaxation(r, "--badge "+trust.Badge.String(), cs, change); ok {
		return x, true
	}
	for tier := min(max(n.t.Terms.Tier, record.Bronze), record.Gold) - 1; tier >= record.Bronze; tier-- {
		if x, ok := n.tryRelaxation(r, "--tier "+tier.String(), cs, func(t *Task) { t.Terms.Tier = tier }); ok {
			return x, true
		}
	}
	return Relaxation{}, false
}

// describeTrust returns the singular and plural phrase for a reason that comes from distrust.
func (n *census) describeTrust(r Reason) (single, plural string) {
	need := &n.t.Terms.Needs
	forms := func(one, many, rest string) (string, string) { return one + rest, many + rest }
	switch r {
	case Untested:
		return forms("is", "are", " waiting for a test of what the job needs")
	case Untestable:
		if need.Region != "" {
			return forms("is", "are", " not shown to be in region "+need.Region+" by a gateway there, or must upgrade")
		}
		return forms("has", "have", " untested claims, and must upgrade meshctl to be tested")
	case Refuted:
		return forms("makes", "make", " a claim that a test has refuted")
	case LacksBadge:
		return forms("lacks", "lack", " the badge "+requiredBadge(need, n.t.Terms.Tier, n.p.Badges).String())
	case WeakIsolation:
		return forms("has", "have", " less than "+need.Trust.Isolation.String()+" isolation")
	}
	return forms("is", "are", " not among the job's providers")
}
