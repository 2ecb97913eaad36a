package account

import (
	"bytes"
	"crypto/sha256"
	"slices"

	"idlemesh/ledger/record"
)

const (
	// maxReportDelay is how many periods back a gateway can report uptime.
	maxReportDelay = 4
	// maxTestEntries is how many entries with test results a gateway can write in one period.
	maxTestEntries = 1024
)

// observed is the stored state of one gateway's observations.
type observed struct {
	Period   uint32 `cbor:"1,keyasint"` // last period for which the gateway reported uptime
	NextPage uint32 `cbor:"2,keyasint"`
	// Tests counts the gateway's entries with test results in TestPeriod.
	TestPeriod uint32 `cbor:"3,keyasint"`
	Tests      uint32 `cbor:"4,keyasint"`
}

// observe accepts a gateway's measurements. They move no credits, but uptime makes rewards payable.
func observe(t entryContext, o record.Observation) (Effects, error) {
	if _, ok := t.Mesh().Gateway(t.by); !ok {
		return Effects{}, rejectf(ErrAuthor, "only a gateway can write an observation")
	}
	var s observed
	err := t.Fact(Name{FactObserved, t.by}, &s)
	var f Effects
	switch {
	case err != nil:
	case (len(o.Uptime) == 0) == (len(o.Tests) == 0):
		err = rejectf(ErrEntry, "an observation holds either uptimes or test results")
	case len(o.Tests) > 0:
		err = s.addTests(t.now, o)
	default:
		if err = s.addUptime(t.now, o); err == nil {
			err = f.creditUptime(t, o)
		}
	}
	f.setFact(FactObserved, t.by, s)
	return f, err
}

func (s *observed) addTests(now record.Millis, o record.Observation) error {
	if period := record.PeriodOf(now); period != s.TestPeriod {
		s.TestPeriod, s.Tests = period, 0
	}
	switch s.Tests++; {
	case s.Tests > maxTestEntries:
		return rejectf(ErrEntry, "a gateway can write %d entries with test results in six hours", maxTestEntries)
	case len(o.Tests) > record.MaxClaimTests || o.Period != 0 || o.Page != 0:
		return rejectf(ErrEntry, "an observation holds at most %d test results, without a period", record.MaxClaimTests)
	}
	for _, x := range o.Tests {
		if x.Node == (record.NodeID{}) || x.Device >= record.MaxDevices || len(x.Region) > maxText ||
			x.Claim < record.ClaimSpeed || x.Claim > record.ClaimUnique || x.Status > record.Refuted {
			return rejectf(ErrEntry, "invalid test result for node %s", x.Node.Short())
		}
	}
	return nil
}

func (s *observed) addUptime(now record.Millis, o record.Observation) error {
	current := record.PeriodOf(now)
	if s.Period >= current { // Ledger time has been set back since the last report.
		s.Period, s.NextPage = 0, 0
	}
	switch {
	case o.Period >= current || current-o.Period > maxReportDelay:
		return rejectf(ErrEntry, "uptime can be reported only for the last %d finished periods", maxReportDelay)
	case o.Period < s.Period || o.Period == s.Period && o.Page < s.NextPage:
		return rejectf(ErrDuplicate, "the gateway has already reported page %d of period %d", o.Page, o.Period)
	case len(o.Uptime) > record.MaxUptimes || o.Page >= record.MaxUptimePages:
		return rejectf(ErrEntry, "a period has at most %d pages of %d nodes", record.MaxUptimePages, record.MaxUptimes)
	}
	for i, u := range o.Uptime {
		switch {
		case i > 0 && bytes.Compare(o.Uptime[i-1].Node[:], u.Node[:]) >= 0:
			return rejectf(ErrEntry, "the nodes must be sorted and distinct")
		case len(u.Minutes) > record.MaxDevices || u.Longest() == 0 || u.Longest() > record.PeriodMinutes:
			return rejectf(ErrEntry, "invalid uptime of node %s: want 1 to %d minutes for at most %d devices",
				u.Node.Short(), record.PeriodMinutes, record.MaxDevices)
		}
	}
	s.Period, s.NextPage = o.Period, o.Page+1
	return nil
}

// endorse accepts the keepers' endorsement of a node. Only package badge gives it an effect.
func endorse(t entryContext, e record.Entry) (Effects, error) {
	x := *e.Endorsement
	switch {
	case x.Node == record.NodeID{} || x.Badge > record.GoldBadge:
		return Effects{}, rejectf(ErrEntry, "an endorsement needs a node and a known badge")
	case x.Reason == "" || len(x.Reason) > maxText:
		return Effects{}, rejectf(ErrEntry, "reason of %d bytes: want 1 to %d", len(x.Reason), maxText)
	case x.Until <= t.now || x.Until > t.now+record.MaxEndorsement:
		return Effects{}, rejectf(ErrEntry, "an endorsement must expire in the future, and within 90 days")
	}
	if err := checkApprovals(t.originalMesh(), e); err != nil {
		return Effects{}, err
	}
	body, err := record.Encode(x)
	if err != nil {
		return Effects{}, err
	}
	// Approvals are valid for any author, so the node could otherwise submit a revoked endorsement again.
	f := Effects{Parties: []Party{{x.Node, Seller}}}
	return f, f.useReference(t, record.TypeEndorsement, record.Ref(sha256.Sum256(body)).String())
}

// checkAttested validates the fields of jobs and receipts that concern badges and telemetry.
func checkAttested(s State, e record.Entry) error {
	switch {
	case e.Job != nil && e.Job.Value.Needs.Trust != nil:
		if err := e.Job.Value.Needs.Trust.Validate(); err != nil {
			return rejectf(ErrEntry, "%v", err)
		}
		return requireLevel(s, record.LevelTrust, "a job that requires a badge, an isolation grade or listed providers")
	case e.Settle != nil && e.Settle.Receipt.Value.Telemetry != nil:
		if !e.Settle.Receipt.Value.Telemetry.Valid() {
			return rejectf(ErrEntry, "the receipt's telemetry is out of range")
		}
		return requireLevel(s, record.LevelTrust, "a receipt with telemetry")
	}
	return nil
}

func sortedAndDistinct(ids []record.NodeID) bool {
	return slices.IsSortedFunc(ids, func(a, b record.NodeID) int { return bytes.Compare(a[:], b[:]) }) &&
		len(slices.Compact(slices.Clone(ids))) == len(ids)
}
