package ledgerview

import (
	"fmt"

	"idlemesh/ledger/record"
)

// fillCheck fills in v if e is a delivery, a check, an appeal or a ruling, and reports whether it is.
func (v *EntryView) fillCheck(e record.Entry) bool {
	switch {
	case e.Check != nil:
		c := e.Check
		v.Lease, v.Reason = &c.Lease, c.Result.String()
		if c.Checker != (record.NodeID{}) {
			v.To = &c.Checker
		}
		if c.Call != nil {
			v.Node, v.Reason = new(c.Call.By()), fmt.Sprintf("%v at kernel call %d", c.Result, c.Call.Value.Index)
		}
	case e.Delivered != nil:
		v.Lease, v.Reason = &e.Delivered.Lease, "evidence for the whole task"
		if share := e.Delivered.Share; share > 0 {
			v.Reason = fmt.Sprintf("evidence for %.3g %% of the work", float64(share)/1e4)
		}
	case e.Appeal != nil:
		v.Lease = &e.Appeal.Lease
	case e.Ruling != nil:
		v.Lease, v.Reason = &e.Ruling.Lease, e.Ruling.Verdict.String()
	default:
		return false
	}
	return true
}
