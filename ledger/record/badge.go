package record

import (
	"errors"
	"fmt"
	"slices"
)

// BadgeParams sets which evidence the market requires of providers, and the reward for uptime.
type BadgeParams struct {
	// TestClaims makes gateways test devices. An untested claim then cannot win a job that depends on it.
	TestClaims bool `cbor:"1,keyasint,omitempty" json:"test_claims"`
	// SilverNeedsBadge restricts the silver tier to nodes with the silver or gold badge.
	SilverNeedsBadge bool `cbor:"2,keyasint,omitempty" json:"silver_needs_badge"`
	// GoldNeedsBadge restricts the gold tier to nodes with the gold badge.
	GoldNeedsBadge bool `cbor:"3,keyasint,omitempty" json:"gold_needs_badge"`
	// UptimeShare is the share of the fees on its own leases that a node gets back at full uptime, in ppm.
	UptimeShare uint32 `cbor:"4,keyasint,omitempty" json:"uptime_reward_ppm"`
}

func defaultBadges() BadgeParams { return BadgeParams{TestClaims: true, UptimeShare: 100_000} }

// maxUptimeShare leaves at least half of the fees for checks.
const maxUptimeShare = 500_000

// Validate returns an error if a parameter is out of range.
func (p BadgeParams) Validate() error {
	if p.UptimeShare > maxUptimeShare {
		return errors.New("uptime rewards are limited to 500,000 ppm of the fees")
	}
	return nil
}

// Required returns the badge that a node needs to sell a tier.
func (p BadgeParams) Required(t Tier) Badge {
	switch {
	case t == Gold && p.GoldNeedsBadge:
		return GoldBadge
	case t >= Silver && p.SilverNeedsBadge:
		return SilverBadge
	}
	return NoBadge
}

// A Badge grades a provider's record in the ledger. Each badge includes the lower ones.
type Badge uint8

// Badges, from the lowest to the highest.
const (
	NoBadge Badge = iota
	VerifiedBadge
	SilverBadge
	GoldBadge
)

// ParseBadge reads a badge's name.
func ParseBadge(s string) (Badge, error) {
	for b := NoBadge; b <= GoldBadge; b++ {
		if b.String() == s {
			return b, nil
		}
	}
	return 0, fmt.Errorf("invalid badge %q: want none, verified, silver or gold", s)
}

// String returns the badge's name.
func (b Badge) String() string { return nameOf(b, "none", "verified", "silver", "gold") }

// MarshalText returns the badge's name.
func (b Badge) MarshalText() ([]byte, error) { return []byte(b.String()), nil }

// UnmarshalText reads a badge's name.
func (b *Badge) UnmarshalText(text []byte) (err error) {
	*b, err = ParseBadge(string(text))
	return err
}

// An Endorsement is the keepers' statement that a node counts as holding a badge. It replaces the node's previous
// endorsement, so one for NoBadge revokes it. A quorum of keepers must approve it.
type Endorsement struct {
	Node   NodeID `cbor:"1,keyasint"`
	Badge  Badge  `cbor:"2,keyasint"`
	Until  Millis `cbor:"3,keyasint"` // expiry in ledger time, at most MaxEndorsement ahead
	Reason string `cbor:"4,keyasint"` // at most 128 bytes
}

// MaxEndorsement is the longest time for which keepers can vouch for a node at once.
const MaxEndorsement Millis = 90 * 86_400_000

// An UptimeReward pays nodes what their observed uptime has earned so far, from the fees. Anyone may submit it.
type UptimeReward struct {
	Nodes []NodeID `cbor:"1,keyasint"` // sorted; at most MaxRewarded
}

// MaxRewarded is the most nodes that one UptimeReward names.
const MaxRewarded = 32

// Trust restricts a job to providers that its tenant trusts. A zero field imposes no constraint.
type Trust struct {
	Badge     Badge     `cbor:"1,keyasint,omitempty" json:"badge,omitempty"`     // lowest badge
	Isolation Isolation `cbor:"2,keyasint,omitempty" json:"isolation,omitempty"` // lowest isolation grade
	Providers []NodeID  `cbor:"3,keyasint,omitempty" json:"providers,omitempty"` // nodes, or their owners' accounts
}

// MaxProviders is the longest Trust.Providers.
const MaxProviders = 64

// Validate returns an error if a field is out of range. A nil Trust is valid.
func (t *Trust) Validate() error {
	switch {
	case t == nil:
	case t.Badge > GoldBadge || t.Isolation > StrictIsolation:
		return errors.New("the job requires an unknown badge or isolation grade")
	case len(t.Providers) > MaxProviders:
		return fmt.Errorf("the job lists %d providers, the limit is %d", len(t.Providers), MaxProviders)
	}
	return nil
}

// Lists reports whether t admits a node with the given owner. A nil Trust and an empty list admit every node.
func (t *Trust) Lists(node, owner NodeID) bool {
	return t == nil || len(t.Providers) == 0 || slices.Contains(t.Providers, node) ||
		owner != NodeID{} && slices.Contains(t.Providers, owner)
}

// An Isolation grades how a provider confines its workers beyond the Wasm sandbox.
type Isolation uint8

// Isolation grades, from the weakest to the strongest.
const (
	BasicIsolation    Isolation = iota // some layers of confinement are missing
	StandardIsolation                  // every layer, with the wider system call filter that GPU drivers need
	StrictIsolation                    // every layer, with the narrow system call filter
)

// ParseIsolation reads an isolation grade's name.
func ParseIsolation(s string) (Isolation, error) {
	for i := BasicIsolation; i <= StrictIsolation; i++ {
		if i.String() == s {
			return i, nil
		}
	}
	return 0, fmt.Errorf("invalid isolation grade %q: want basic, standard or strict", s)
}

// String returns the grade's name.
func (i Isolation) String() string { return nameOf(i, "basic", "standard", "strict") }

// MarshalText returns the grade's name.
func (i Isolation) MarshalText() ([]byte, error) { return []byte(i.String()), nil }

// UnmarshalText reads a grade's name.
func (i *Isolation) UnmarshalText(text []byte) (err error) {
	*i, err = ParseIsolation(string(text))
	return err
}

// IsolationOf returns the grade of a node that lacks the given layers, as in Advert.Grade.
func IsolationOf(missing []string) Isolation {
	switch {
	case len(missing) == 0:
		return StrictIsolation
	case len(missing) == 1 && missing[0] == "narrow-seccomp":
		return StandardIsolation
	}
	return BasicIsolation
}
