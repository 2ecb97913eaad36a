package verifier

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/fleet"
)

// A team looks for faulty devices, and the gateway's own are as likely to be faulty as any other. Their results are
// therefore sampled too, and recomputed on another machine.

// hasOtherMachine reports whether the mesh is a team in which another machine could check a job's results from the
// gateway's own node.
func (v *Service) hasOtherMachine(job record.Signed[record.Job]) bool {
	mayCheck := func(x fleet.Checker) bool { return v.MayCheck(x.Key.ID()) }
	return v.env.IsTeam() && slices.ContainsFunc(v.providers.Checkers(job, v.env.ID), mayCheck)
}

func (v *Service) isOwnResultInTeam(p *pendingCase) bool {
	return v.env.IsTeam() && p.Receipt.By() == v.env.ID
}

// awaitsOtherMachine reports whether a sampled result of the gateway's own node must wait for a busy checker, instead
// of being recomputed on the machine that has produced it.
func (v *Service) awaitsOtherMachine(c *checkCase) bool {
	isSampled := c.due != 0 && c.Job.Value.Check != record.CheckAll
	return isSampled && v.isOwnResultInTeam(c.pendingCase) && !slices.ContainsFunc(c.opinions, opinion.answered) &&
		len(v.untriedCheckers(c)) > 0
}
