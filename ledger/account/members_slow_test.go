//go:build slow

package account_test

import (
	"idlemesh/ledger/record"
)

func (p *refModel) supervises(j *modelJob, k int) bool { return k == j.supervisor() && k != p.removed }

// changeMembers removes or restores a gateway, and sometimes replaces the mint.
func (s *simulation) changeMembers() (bool, error) {
	by, mint, removed, agreed := s.key(), s.mint, []int{-1, -1, gatewayA, gatewayB}[s.n(4)], s.n(6) > 0
	if s.n(3) == 0 {
		mint = s.key()
	}
	c := record.Membership{N: s.members + 1, Keepers: s.m.mesh.Keepers, Quorum: 1, Mint: pub(simKeys[mint])}
	if s.n(6) == 0 {
		c.N = s.members + uint32(s.n(3))
	}
	for _, g := range []int{gatewayA, gatewayB} {
		if g != removed {
			c.Gateways = append(c.Gateways, record.Gateway{Key: pub(simKeys[g])})
		}
	}
	e := membershipEntry(c)
	if agreed {
		e = approve(s.m, e, keeper)
	}
	want := s.acts(by) && s.upgraded && agreed && c.N == s.members+1
	if want {
		s.members, s.mint, s.removed = c.N, mint, removed
	}
	return s.post(by, want, e)
}
