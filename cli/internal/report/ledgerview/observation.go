package ledgerview

import (
	"fmt"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// fillObservation fills in v if e is an observation, an endorsement or an uptime reward, and reports whether it is.
func (v *EntryView) fillObservation(e record.Entry) bool {
	count := func(n int, noun string) string { return fmt.Sprint(n, " ", humanize.Plural(n, noun)) }
	switch o := e.Observation; {
	case o != nil && len(o.Tests) == 1:
		x := o.Tests[0]
		v.Observation, v.Node, v.Reason = o, &x.Node, fmt.Sprint(x.Claim, " ", x.Status)
	case o != nil && len(o.Tests) > 0:
		v.Observation, v.Reason = o, count(len(o.Tests), "test")
	case o != nil:
		v.Observation, v.Reason = o, "uptime of "+count(len(o.Uptime), "node")
	case e.Endorsement != nil:
		x := e.Endorsement
		v.Node, v.Reason = &x.Node, fmt.Sprintf("%v until %v: %q", x.Badge, term.Stamp(x.Until), x.Reason)
	case e.UptimeReward != nil:
		v.Reason = count(len(e.UptimeReward.Nodes), "node")
	default:
		return false
	}
	return true
}
