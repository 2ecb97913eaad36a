package ledgerview

import (
	"fmt"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// fillCommerce fills in v if e concerns an invitation, a name or the exchange, and reports whether it does.
func (v *EntryView) fillCommerce(e record.Entry) bool {
	switch {
	case e.Invitation != nil:
		x := e.Invitation
		v.Amount, v.Reason = x.Credits, fmt.Sprintf("%s, %d %s until %v",
			x.Key.ID().Short(), x.Uses, humanize.Plural(int(x.Uses), "use"), term.Stamp(x.Expires))
	case e.InvitationEnd != nil:
		v.Reason = e.InvitationEnd.Invitation.Short()
	case e.Join != nil:
		v.invitation = new(e.Join.By())
		v.Reason = "with invitation " + e.Join.By().Short()
	case e.Naming != nil:
		v.Reason = fmt.Sprintf("%q", e.Naming.Name)
	case e.Exchange != nil:
		v.Reason = exchange.Rate(*e.Exchange)
	case e.Chargeback != nil:
		v.Of, v.Amount, v.Extern = &e.Chargeback.From, e.Chargeback.Amount, e.Chargeback.External
		if e.Chargeback.Purchase != "" {
			v.Reason = fmt.Sprintf("of purchase %q", e.Chargeback.Purchase)
		}
	case e.Payout != nil:
		v.Withdrawal = &e.Payout.Withdrawal
		v.Reason = exchange.Money{Currency: e.Payout.Currency, Minor: e.Payout.Amount}.String()
	default:
		return false
	}
	return true
}
