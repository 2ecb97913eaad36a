//go:build slow

package account_test

import (
	"bytes"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
)

// modelTrust is the part of the reference model that LevelTrust adds.
type modelTrust struct {
	drawn       []*modelLease
	findings    []*modelFinding
	bans        uint32
	bannedUntil map[record.NodeID]int64
	reported    map[int]int64 // four times the period plus the page of a gateway's last report
	rebates     [len(simKeys)]modelRebate
}

type modelRebate struct{ accrued, period, full, minutes, due int64 }

func newModelTrust() modelTrust {
	return modelTrust{bannedUntil: map[record.NodeID]int64{}, reported: map[int]int64{}}
}

func (p *refModel) banned(a record.NodeID) bool {
	return max(p.bannedUntil[a], p.bannedUntil[p.payee(a)]) > p.now
}

// approved returns the entry, usually with a keeper's approval, and whether it has that.
func (s *simulation) approved(e record.Entry) (record.Entry, bool) {
	if s.n(6) == 0 {
		return e, false
	}
	return approve(s.m, e, keeper), true
}

func (s *simulation) ban() (bool, error) {
	by, k, n, until := s.key(), s.key(), s.bans+1, s.now+int64(s.n(4))*int64(day/2)
	if s.n(6) == 0 {
		n = s.bans + uint32(s.n(3))
	}
	if s.n(4) == 0 {
		until = 0
	}
	e, agreed := s.approved(record.Entry{
		Kind: record.TypeBan, Ban: &record.Ban{N: n, Key: id(simKeys[k]), Reason: "spam", Until: record.Millis(until)},
	})
	want := s.acts(by) && s.level >= record.LevelTrust && agreed && n == s.bans+1 &&
		(until > s.now || until == 0 && s.bannedUntil[s.acct(k)] > s.now)
	if want {
		s.bans, s.bannedUntil[s.acct(k)] = n, until
	}
	return s.post(by, want, e)
}

func (s *simulation) endorse() (bool, error) {
	by, until := s.key(), s.start+int64(s.n(4)*40)*int64(day)
	x := record.Endorsement{
		Node: id(simKeys[s.n(2)]), Badge: record.Badge(3 + s.n(2)), Until: record.Millis(until), Reason: "known",
	}
	e, agreed := s.approved(record.Entry{Kind: record.TypeEndorsement, Endorsement: &x})
	ref := fmt.Sprint("v", x)
	want := s.acts(by) && s.level >= record.LevelTrust && agreed && x.Badge <= record.GoldBadge && until > s.now &&
		until <= s.now+90*int64(day) && !s.used[ref]
	return s.post(by, s.use(ref, want), e)
}

// nodes picks up to four distinct keys, in the order of their IDs.
func (s *simulation) nodes() []int {
	keys := []int{s.key(), s.key(), s.key()}
	if k := slices.IndexFunc(s.rebates[:], func(r modelRebate) bool { return r.accrued+r.due > 0 }); k >= 0 {
		keys = append(keys, k)
	}
	slices.SortFunc(keys, func(a, b int) int {
		x, y := id(simKeys[a]), id(simKeys[b])
		return bytes.Compare(x[:], y[:])
	})
	return slices.Compact(keys)
}

func (s *simulation) observe() (bool, error) {
	by, age, page, minutes, keys := gatewayA+s.n(2), int64(s.n(6)), int64(s.n(4)), int64(s.n(8))*60, s.nodes()
	if s.n(8) == 0 {
		by = s.key()
	}
	period := s.now/int64(day/4) - age
	o := record.Observation{Period: uint32(period), Page: uint32(page)}
	for _, k := range keys {
		o.Uptime = append(o.Uptime, record.Uptime{Node: id(simKeys[k]), Minutes: []uint16{0, uint16(minutes)}})
	}
	want := s.acts(by) && s.level >= record.LevelTrust && (by == gatewayA || by == gatewayB) && by != s.removed &&
		age >= 1 && age <= 4 && 4*period+page > s.reported[by] && minutes > 0 && minutes <= 360
	if want {
		s.reported[by] = 4*period + page
		for _, k := range keys {
			s.rebates[k].report(period, minutes)
		}
	}
	return s.post(by, want, record.Entry{Kind: record.TypeObservation, Observation: &o})
}

func (r *modelRebate) report(period, minutes int64) {
	if period > r.period && r.accrued > 0 {
		r.period, r.full, r.accrued, r.minutes = period, r.accrued, 0, 0
	}
	if period == r.period && minutes > r.minutes {
		r.due += r.full*minutes/360 - r.full*r.minutes/360
		r.minutes = minutes
	}
}

func (s *simulation) rewardUptime() (bool, error) {
	by, paid := s.key(), int64(0)
	var e record.UptimeReward
	for _, k := range s.nodes() {
		e.Nodes = append(e.Nodes, id(simKeys[k]))
		if s.acts(by) {
			part := takeUpTo(&s.rebates[k].due, s.fees)
			s.fees, paid = s.fees-part, paid+part
			s.give(s.earned, s.payee(s.acct(k)), part)
		}
	}
	return s.post(by, paid > 0, record.Entry{Kind: record.TypeUptimeReward, UptimeReward: &e})
}
