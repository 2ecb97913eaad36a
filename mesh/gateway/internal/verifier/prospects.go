package verifier

import (
	"cmp"
	"errors"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// Once a provider has delivered its evidence, its pay is withheld only while some machine may still be able to check
// the lease. This file detects when no such machine is left.

// prospects holds what a case knows about its chances of a verdict.
type prospects struct {
	isRetry     bool // this round has repeated the attempts that had failed
	metObstacle bool // this round has met a temporary obstacle, such as a busy machine
	// exhaustedAt is the time since which every machine that could decide the case has tried in vain, or zero.
	exhaustedAt record.Millis
	idleSince   map[device]record.Millis // when each checker that has stayed idle was first seen idle
}

// isUncheckable reports whether a delivered case, whose round has ended without a verdict, has no machine to wait for.
// All of them must fail again a minute later, because a brief fault or shortage must not turn a check into a payment.
func (v *Service) isUncheckable(c *checkCase) bool {
	now := v.env.Now()
	if v.hasProspect(c, now) {
		c.exhaustedAt = 0
		return false
	}
	if c.exhaustedAt == 0 {
		c.exhaustedAt = now
	}
	confirmAt := c.exhaustedAt + record.Span(wire.EvidenceRetry)
	if c.isRetry && now >= confirmAt {
		return true
	}
	c.retryAt = min(c.retryAt, confirmAt)
	return false
}

// hasProspect reports whether a later round may do better than the one that has just ended.
func (v *Service) hasProspect(c *checkCase, now record.Millis) bool {
	// After a restart, checkers may not have advertised again yet. They get as long as an advert would have lasted.
	mayLackCheckers := c.Created < v.started && now < v.started+market.AdvertRetention
	lackedStates := c.own != nil && errors.Is(c.own.err, errUndelivered)
	isHeldUp := c.metObstacle || c.bisectionWaits || lackedStates
	return v.awaitsChecker(c, now) || isHeldUp || mayLackCheckers || c.isContradicted()
}

// neededCheckers lists the checkers that have not tried a case yet, or were unavailable for a follow-up request. It
// omits checkers that have left the market. Otherwise a checker could object and then leave, to block the provider's
// pay.
func (v *Service) neededCheckers(c *checkCase) []fleet.Checker {
	again := slices.DeleteFunc(v.providers.Checkers(c.Job, c.entry.Provider), func(x fleet.Checker) bool {
		return !slices.Contains(c.unavailable, deviceOf(x))
	})
	return append(again, v.untriedCheckers(c)...)
}

// awaitsChecker reports whether a case should still wait for some checker. A checker that advertises itself as idle but
// refuses every request is waited for no longer than one that has left.
func (v *Service) awaitsChecker(c *checkCase, now record.Millis) (awaits bool) {
	idleSince := map[device]record.Millis{}
	for _, x := range v.neededCheckers(c) {
		d, since := deviceOf(x), now
		if x.IsIdle {
			since = cmp.Or(c.idleSince[d], now)
			idleSince[d] = since
		}
		awaits = awaits || !c.tooSmall[d] && now < since+market.AdvertRetention
	}
	c.idleSince = idleSince
	return awaits
}
