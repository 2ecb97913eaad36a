package wire

import (
	"context"

	"idlemesh/ledger/record"
)

// Anyone can create keys at no cost, so a key alone proves nothing. A gateway therefore spends its disk and its time
// only on a key that could submit a job.

// MaySubmit asks the keepers whether a key could submit a job. That takes membership in a team, and credits in any
// other mesh.
func MaySubmit(ctx context.Context, k *Keepers, p record.Params, key record.NodeID) (bool, error) {
	if !p.Team {
		balance, err := Ask(ctx, k, Balance, BalanceRequest{Of: key})
		return balance.Free > 0, err
	}
	_, err := Ask(ctx, k, Admission, BalanceRequest{Of: key})
	if Is(err, Denied) {
		return false, nil
	}
	return err == nil, err
}

// RefuseTenant returns the error for a key that fails MaySubmit. The action is a verb phrase, such as "upload data".
func RefuseTenant(p record.Params, action string) error {
	if p.Team {
		return &Error{Code: Denied, Text: "only a member of the team may " + action,
			Next: "ask the operator for an invitation, then: meshctl mesh join INVITE"}
	}
	return &Error{Code: Funds, Text: "only an account that has credits may " + action, Next: showAccount}
}
