package ledgerview

import (
	"fmt"

	"idlemesh/ledger/record"
)

// fillBan fills in v if e is a ban, and reports whether it is.
func (v *EntryView) fillBan(e record.Entry) bool {
	b := e.Ban
	if b == nil {
		return false
	}
	v.Reason = b.String()
	if b.Until == 0 {
		v.Reason = fmt.Sprintf("%s is no longer banned: %s", b.Subject(), b.Reason)
	}
	return true
}
