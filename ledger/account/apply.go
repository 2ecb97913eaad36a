package account

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
)

var (
	// ErrEntry is returned for an entry that is invalid for a reason other than insufficient funds.
	ErrEntry = errors.New("entry refused")
	// ErrAuthor is returned when the signer is not authorised for the operation.
	ErrAuthor = errors.New("the signer is not allowed to submit this entry")
	// ErrDuplicate is returned when an entry repeats an operation that may happen only once, even if its author is
	// different. Examples are opening a job's escrow, leasing an attempt, ending a lease and using a deposit
	// reference.
	ErrDuplicate = errors.New("already done")
	// ErrClosed is returned when a job's escrow is closed or a deadline has passed.
	ErrClosed = errors.New("job is closed")
	// ErrUnknown is returned for a job or lease that is not in the ledger.
	ErrUnknown = errors.New("not in the ledger")
	// ErrCap is returned for a deposit that would exceed the mint's daily cap.
	ErrCap = errors.New("the amount exceeds the mint's daily cap")
)

// An OverdraftError reports an attempt to move more credits than the payer has available.
type OverdraftError struct {
	Account    ID
	Have, Want record.Amount
}

// Error reports the account, its free balance and the amount needed.
func (e *OverdraftError) Error() string {
	return fmt.Sprintf("account %v holds %v credits, %v are needed", e.Account, e.Have, e.Want)
}

// Apply returns the effects that an entry has on the state, or an error if the entry is rejected. Its other arguments
// are the key that signed the entry and the current ledger time.
//
// Apply enforces three invariants. Sums fit in 64 bits. No balance falls below zero, even when pending debits are
// counted. Each pending amount is released only once.
func Apply(s State, by record.NodeID, now record.Millis, e record.Entry) (Effects, error) {
	if err := check(e); err != nil {
		return Effects{}, err
	}
	s, err := withCurrentMembers(s)
	if err != nil {
		return Effects{}, err
	}
	if s, err = withCurrentParams(s, now); err != nil {
		return Effects{}, err
	}
	who, err := signer(s, by, now)
	if err != nil {
		return Effects{}, err
	}
	t := entryContext{s, by, who, now}
	err = cmp.Or(checkNotBanned(t, e), checkNotPassedOn(t, e), checkAdmitted(t, e), checkNoDebt(t, e))
	if err != nil {
		return Effects{}, err
	}
	eff, err := effects(t, e)
	if err != nil {
		return Effects{}, err
	}
	if err := cmp.Or(checkAttested(s, e), eff.accrueUptime(s)); err != nil {
		return Effects{}, err
	}
	if e.Stream != (record.Ref{}) && e.Stream != eff.Job {
		return Effects{}, rejectf(ErrEntry, "the entry's stream must be its author's account or its job")
	}
	if err := eff.applyLegs(s); err != nil {
		return Effects{}, err
	}
	if err := cmp.Or(eff.chargeEntry(t, e), eff.followPurchases(s, e), eff.followInvitations(s, e)); err != nil {
		return Effects{}, err
	}
	eff.addParties(by, who)
	return eff, eff.checkInvariants()
}

// An entryContext holds the state, author and time that a rule needs to evaluate one entry.
type entryContext struct {
	State
	by, account record.NodeID // the author's key, and the account that the key acts for
	now         record.Millis // ledger time
}

func effects(t entryContext, e record.Entry) (Effects, error) {
	switch e.Kind {
	case record.TypeDeposit:
		return deposit(t, e)
	case record.TypeJob:
		return openEscrow(t, *e.Job)
	case record.TypeLease:
		return lease(t, *e.Lease)
	case record.TypeSettle:
		return settle(t, *e.Settle)
	case record.TypeCut:
		return cut(t, *e.Cut)
	case record.TypeCancel:
		return cancel(t, *e.Cancel)
	case record.TypeClose:
		return closeJob(t, *e.Close)
	case record.TypeRegister, record.TypeRotate, record.TypeVeto, record.TypeRevoke, record.TypeOwn:
		return applyKeys(t, e)
	case record.TypeVoucher, record.TypeDelegate, record.TypeAdopt, record.TypeParams:
		return applySupervision(t, e)
	case record.TypeEvidence, record.TypeChallenge, record.TypeAnswer, record.TypeResolve:
		return applyDispute(t, e)
	case record.TypeAttest:
		return attest(t, *e.Attest)
	case record.TypeBooking:
		return book(t, *e.Booking)
	case record.TypeBookingEnd:
		return endBooking(t, *e.BookingEnd)
	case record.TypeUpgrade:
		return upgrade(t, *e.Upgrade)
	case record.TypeRewind:
		return rewind(t, e)
	case record.TypeDelivered:
		return deliver(t, *e.Delivered)
	case record.TypeDirective:
		return direct(t, *e.Directive)
	case record.TypeMembership:
		return changeMembers(t, e)
	case record.TypeCheck, record.TypeAppeal, record.TypeRuling, record.TypeBan, record.TypeObservation,
		record.TypeEndorsement, record.TypeUptimeReward:
		return applyTrust(t, e)
	case record.TypeInvitation, record.TypeInvitationEnd, record.TypeJoin, record.TypeName, record.TypeExchange,
		record.TypeChargeback, record.TypePayout:
		return applyCommerce(t, e)
	default:
		return applyMoney(t, e)
	}
}

// applyTrust applies the entry types that need LevelTrust.
func applyTrust(t entryContext, e record.Entry) (Effects, error) {
	if err := requireLevel(t, record.LevelTrust, "an entry of type "+e.Kind.String()); err != nil {
		return Effects{}, err
	}
	switch e.Kind {
	case record.TypeCheck:
		return applyCheck(t, *e.Check)
	case record.TypeAppeal:
		return appeal(t, *e.Appeal)
	case record.TypeRuling:
		return rule(t, e)
	case record.TypeBan:
		return ban(t, e)
	case record.TypeObservation:
		return observe(t, *e.Observation)
	case record.TypeEndorsement:
		return endorse(t, e)
	default:
		return rewardUptime(t, *e.UptimeReward)
	}
}

// applyCommerce applies the entry types that need LevelCommerce.
func applyCommerce(t entryContext, e record.Entry) (Effects, error) {
	if err := requireLevel(t, record.LevelCommerce, "an entry of type "+e.Kind.String()); err != nil {
		return Effects{}, err
	}
	switch e.Kind {
	case record.TypeInvitation:
		return invite(t, *e.Invitation)
	case record.TypeInvitationEnd:
		return endInvitation(t, *e.InvitationEnd)
	case record.TypeJoin:
		return join(t, *e.Join)
	case record.TypeName:
		return setName(t, *e.Naming)
	case record.TypeExchange:
		return setExchange(t, *e.Exchange)
	case record.TypeChargeback:
		return chargeBack(t, e)
	default:
		return approvePayout(t, *e.Payout)
	}
}

func applyMoney(t entryContext, e record.Entry) (Effects, error) {
	switch e.Kind {
	case record.TypeTransfer:
		return transfer(t, *e.Transfer)
	case record.TypeWithdraw:
		return withdraw(t, e)
	case record.TypeConfirm:
		return confirm(t, *e.Confirm)
	case record.TypeStake:
		return stake(t, *e.Stake)
	case record.TypeUnstake:
		return unstake(t, *e.Unstake)
	case record.TypeVest:
		return vest(t, *e.Vest)
	case record.TypeReward:
		return reward(t, e)
	default:
		return topUp(t, *e.TopUp)
	}
}

func applySupervision(t entryContext, e record.Entry) (Effects, error) {
	switch e.Kind {
	case record.TypeVoucher:
		return postVoucher(t, *e.Voucher)
	case record.TypeDelegate:
		return delegate(t, *e.Delegate)
	case record.TypeAdopt:
		return adopt(t, *e.Adopt)
	default:
		return change(t, e)
	}
}

func applyDispute(t entryContext, e record.Entry) (Effects, error) {
	switch e.Kind {
	case record.TypeEvidence:
		return evidence(t, *e.Evidence)
	case record.TypeChallenge:
		return challenge(t, *e.Challenge)
	case record.TypeAnswer:
		return answer(t, *e.Answer)
	default:
		return resolve(t, e)
	}
}

func applyKeys(t entryContext, e record.Entry) (Effects, error) {
	switch e.Kind {
	case record.TypeRegister:
		return register(t, *e.Register)
	case record.TypeRotate:
		return rotate(t, *e.Rotate)
	case record.TypeVeto:
		return veto(t, *e.Veto)
	case record.TypeRevoke:
		return revoke(t, *e.Revoke)
	default:
		return ownNode(t, *e.Own)
	}
}

// check verifies that the entry has a supported version and an idempotency key. It also verifies that exactly one
// body field is set, and that this field matches the entry's kind.
func check(e record.Entry) error {
	switch body := e.CheckBody(); {
	case e.V != 1:
		return rejectf(ErrEntry, "unsupported entry version %d, want 1", e.V)
	case body != nil:
		return rejectf(ErrEntry, "%v", body)
	case e.Idem == record.Ref{}:
		return rejectf(ErrEntry, "no idempotency key")
	case len(e.Approvals) > 0 && e.Deposit == nil && e.Reward == nil && e.Change == nil && e.Resolve == nil &&
		e.Membership == nil && e.Ruling == nil && e.Ban == nil && e.Endorsement == nil && e.Rewind == nil &&
		e.Chargeback == nil:
		return rejectf(ErrEntry, "a %v entry must not carry approvals", e.Kind)
	}
	return nil
}

// applyLegs computes the balances after all legs. It fails on an overdraft or overflow.
func (f *Effects) applyLegs(s State) error {
	for _, l := range f.Legs {
		if err := f.applySide(s, l, l.Debit, true); err != nil {
			return err
		}
		if err := f.applySide(s, l, l.Credit, false); err != nil {
			return err
		}
	}
	return nil
}

// addParties completes the list of parties that the entry involves. It adds the author's account and the owner of
// every account whose balance changed.
func (f *Effects) addParties(by, who record.NodeID) {
	there := func(id record.NodeID) bool {
		return id == by || slices.ContainsFunc(f.Parties, func(p Party) bool { return p.ID == id })
	}
	if who != by {
		f.Parties = append(f.Parties, Party{who, Author})
	}
	for _, c := range f.Balances {
		if id := record.NodeID(c.Account.Owner); c.Account.Kind != Escrow && id != (record.NodeID{}) && !there(id) {
			f.Parties = append(f.Parties, Party{ID: id})
		}
	}
}

// checkInvariants verifies that total debits equal total credits, both pending and posted, and that no account except
// the mint is overdrawn. It is a safety net that fails only if a rule has a bug.
func (f *Effects) checkInvariants() error {
	// total debits minus total credits, modulo 2^64; index 0 is pending and index 1 is posted
	var before, after [2]uint64
	for _, c := range f.Balances {
		before[0] += uint64(c.Before.DebitsPending - c.Before.CreditsPending)
		before[1] += uint64(c.Before.DebitsPosted - c.Before.CreditsPosted)
		after[0] += uint64(c.After.DebitsPending - c.After.CreditsPending)
		after[1] += uint64(c.After.DebitsPosted - c.After.CreditsPosted)
		debits, over := add(c.After.DebitsPosted, c.After.DebitsPending)
		if c.Account.Kind != Mint && (over != 0 || debits > c.After.CreditsPosted) {
			return rejectf(ErrEntry, "%v would be overdrawn", c.Account)
		}
	}
	if before != after {
		return rejectf(ErrEntry, "total debits do not equal total credits")
	}
	return nil
}

func (f *Effects) applySide(s State, l Leg, id ID, debit bool) error {
	c, err := f.changed(s, id)
	if err != nil {
		return err
	}
	if free := c.After.Free(); debit && l.Move != Release && id.Kind != Mint && free < l.Amount {
		return &OverdraftError{Account: id, Have: free, Want: l.Amount}
	}
	c.After, err = c.After.apply(l, debit)
	if err != nil {
		return rejectf(ErrEntry, "%v: %v", id, err)
	}
	return nil
}

// changed returns a pointer to the account's element in f.Balances, and appends one if there is none. A later call
// may invalidate the pointer.
func (f *Effects) changed(s State, id ID) (*Changed, error) {
	for i := range f.Balances {
		if f.Balances[i].Account == id {
			return &f.Balances[i], nil
		}
	}
	b, err := s.Balance(id)
	if err != nil {
		return nil, err
	}
	f.Balances = append(f.Balances, Changed{Account: id, Before: b, After: b})
	return &f.Balances[len(f.Balances)-1], nil
}

// move adds a transfer between two accounts to the effects, unless the amount is zero.
func (f *Effects) move(how Move, from, to ID, amount record.Amount) {
	if amount > 0 {
		f.Legs = append(f.Legs, Leg{Debit: from, Credit: to, Amount: amount, Move: how})
	}
}

func rejectf(kind error, format string, args ...any) error {
	return fmt.Errorf("%w: %s", kind, fmt.Sprintf(format, args...))
}
