package account

import "idlemesh/ledger/record"

// Deprecated: Use [ErrDuplicate].
var ErrOnce = ErrDuplicate

// Deprecated: Use [Continue].
const Go = Continue

// Deprecated: Use [Unbonding].
type Leaving = Unbonding

// Deprecated: Use [UnbondingPart].
type LeavingPart = UnbondingPart

// Deprecated: Use [PaymentTerms].
type Pace = PaymentTerms

// Deprecated: Use [Action].
type Stand = Action

// Deprecated: Use [PaymentState.Accept].
func (p *PaymentState) Take(arg0 PaymentTerms, v record.Voucher) bool { return p.Accept(arg0, v) }

// Deprecated: Use [PaymentState.Action].
func (p *PaymentState) Stand(arg0 PaymentTerms, now record.Millis, work record.Work) Action {
	return p.Action(arg0, now, work)
}

// Deprecated: Use [PaymentState].
type Tab = PaymentState
