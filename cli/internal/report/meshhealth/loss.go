package meshhealth

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// A Copy is a member's copy of a team's ledger.
type Copy struct {
	Node    record.NodeID `json:"node"`
	Entries uint64        `json:"entries"`
	// Current says that its node is following the ledger now.
	Current bool `json:"current"`
	// Operators says that an operator owns the node, and so can restore the team there.
	Operators bool `json:"operators"`
}

// copySilence is many times the interval at which a node reports its copy.
const copySilence = 30 * time.Second

func copiesOf(ctx context.Context, cl *client.Client) []Copy {
	all := []Copy{}
	if !cl.IsTeam() {
		return all
	}
	for _, c := range cl.LedgerCopies(ctx) {
		all = append(all, Copy{
			Node: c.Report.Key.ID(), Entries: c.Report.Size, Operators: c.IsOperators,
			Current: time.Since(c.Seen.Time()) < copySilence,
		})
	}
	return all
}

// lossOf says what it would cost to lose one of the members for good, given those that are down already.
func lossOf(m record.Mesh, lost Member, members []Member, copies []Copy) string {
	var keepers, gateways int
	for _, x := range members {
		if x.ID != lost.ID && x.Keeper && x.stores() {
			keepers++
		}
		if x.ID != lost.ID && x.Gateway && x.Up {
			gateways++
		}
	}
	var costs []string
	hasQuorum := keepers >= max(int(m.Quorum), len(m.Keepers)/2+1)
	switch {
	case !lost.Keeper:
	case hasQuorum:
		costs = append(costs, "the ledger goes on")
	case m.Params.Team && !lost.Up && len(copies) == 0: // Only a keeper lists the copies.
		costs = append(costs, "an operator runs meshctl mesh restore, which takes the longest copy that a node has")
	case m.Params.Team:
		costs = append(costs, teamRecovery(m, keepers, copies))
	case keepers > 0:
		costs = append(costs, "the ledger stops until you start this keeper from its saved keys")
	default:
		costs = append(costs, "the mesh ends, unless you have a backup of its ledger and keys")
	}
	switch {
	case !lost.Gateway:
	case gateways > 0:
		costs = append(costs, "another gateway takes the jobs")
	case hasQuorum:
		costs = append(costs, "open jobs and stored results are lost, and no job runs until you add a gateway")
	default:
		costs = append(costs, "open jobs and stored results are lost")
	}
	return strings.Join(costs, "; ")
}

// teamRecovery says how a team gets its ledger back when too few keepers are left.
func teamRecovery(m record.Mesh, keepers int, copies []Copy) string {
	ready := slices.IndexFunc(copies, func(c Copy) bool { return c.Current && c.Operators })
	switch {
	case ready >= 0:
		return fmt.Sprintf("the team stops until an operator runs meshctl mesh restore on %s", copies[ready].Node.Short())
	case keepers == 0 && len(copies) == 0:
		return "the team ends without a backup, because no other machine has its ledger"
	case len(m.Operators()) == 1:
		return "the team ends if the only operator's key is lost too, so appoint another: meshctl mesh operator add MEMBER"
	}
	return "the team stops until an operator fetches a node's copy of the ledger, and runs meshctl mesh restore DIR"
}
