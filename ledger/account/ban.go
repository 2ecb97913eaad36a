package account

import (
	"cmp"
	"crypto/sha256"
	"strings"
	"unicode"

	"idlemesh/ledger/record"
)

// MaxBanDays limits how far ahead a ban can expire, so that no ban outlives the keepers' attention.
const MaxBanDays = 3 * 366

// moduleBanName returns the name of a module's ban, which cannot collide with that of an account's.
func moduleBanName(h record.ModuleHash) Name {
	return Name{FactBan, sha256.Sum256(append([]byte("idlemesh/module"), h[:]...))}
}

// ban applies a Ban entry, which a quorum of keepers must have approved.
func ban(t entryContext, e record.Entry) (Effects, error) {
	if err := checkApprovals(t.originalMesh(), e); err != nil {
		return Effects{}, err
	}
	if e.Ban.Until != 0 {
		if err := checkNoOperator(t, e.Ban.Key); err != nil {
			return Effects{}, err
		}
	}
	return storeBan(t, *e.Ban)
}

func storeBan(t entryContext, b record.Ban) (Effects, error) {
	var (
		count uint32
		was   record.Ban
		f     Effects
	)
	of, err := AccountOf(t, b.Key)
	name := moduleBanName(b.Module)
	if b.Key != (record.NodeID{}) {
		name, f.Parties = Name{FactBan, of}, []Party{{of, Payer}}
	}
	if err := cmp.Or(err, t.Fact(Name{Kind: FactBan}, &count), t.Fact(name, &was)); err != nil {
		return Effects{}, err
	}
	switch {
	case b.N <= count:
		return Effects{}, rejectf(ErrDuplicate, "ban %d is already in the ledger; approve the command again", b.N)
	case b.N != count+1:
		return Effects{}, rejectf(ErrEntry, "got ban %d, want %d", b.N, count+1)
	case (b.Key == record.NodeID{}) == (b.Module == record.ModuleHash{}):
		return Effects{}, rejectf(ErrEntry, "a ban names either a key or a module")
	case strings.TrimSpace(b.Reason) == "" || len(b.Reason) > maxText ||
		strings.ContainsFunc(b.Reason, unicode.IsControl):
		return Effects{}, rejectf(ErrEntry, "a ban needs a reason of one line and at most %d bytes", maxText)
	case b.Until == 0 && was.Until <= t.now:
		return Effects{}, rejectf(ErrUnknown, "%s is not banned", b.Subject())
	case b.Until != 0 && (b.Until <= t.now || b.Until > t.now+MaxBanDays*dayMillis):
		return Effects{}, rejectf(ErrEntry, "a ban must expire within the next %d days", MaxBanDays)
	}
	f.setFact(FactBan, [32]byte{}, b.N)
	f.setFact(name.Kind, name.Of, b)
	return f, nil
}

// banOf returns the ban in force against a key's account or that account's owner, or nil if there is none. A removal
// from a team counts as a ban.
func banOf(s State, key record.NodeID, now record.Millis) (*record.Ban, error) {
	own, err := AccountOf(s, key)
	if err != nil || own == (record.NodeID{}) {
		return nil, err
	}
	owner, err := payee(s, own)
	if err != nil {
		return nil, err
	}
	if removal, err := removalOf(s, own, owner); err != nil || removal != nil {
		return removal, err
	}
	for _, of := range [...]record.NodeID{own, owner} {
		var b record.Ban
		if err := s.Fact(Name{FactBan, of}, &b); err != nil || b.Until > now {
			return &b, err
		}
	}
	return nil, nil
}

// checkNotBanned rejects an entry in which a banned party starts new business or moves to another account. A banned
// party can still end its jobs, be paid for earlier work, appeal, replace its key and withdraw its credits.
func checkNotBanned(t entryContext, e record.Entry) error {
	var keys []record.NodeID
	switch {
	case e.Job != nil:
		keys = append(keys, e.Job.By())
	case e.Lease != nil:
		keys = append(keys, e.Lease.Value.Bid.By())
	case e.Booking != nil:
		keys = append(keys, e.Booking.Node.By(), e.Booking.Tenant.By())
	case e.Own != nil && e.Own.Node != nil:
		keys = append(keys, t.by, e.Own.Node.By())
	case e.Own != nil, e.Register != nil, e.Attest != nil, e.Join != nil, e.Naming != nil:
		keys = append(keys, t.by)
	default:
		return nil
	}
	var count uint32
	if err := t.Fact(Name{Kind: FactBan}, &count); err != nil || count == 0 && !t.Mesh().Params.Team {
		return err
	}
	if e.Lease != nil {
		job, err := t.Job(e.Lease.Value.Job)
		if err != nil {
			return err
		}
		keys = append(keys, job.Tenant)
	}
	for _, key := range keys {
		if b, err := banOf(t, key, t.now); err != nil {
			return err
		} else if b != nil {
			return rejectf(ErrAuthor, "%v", b)
		}
	}
	return nil
}

// checkNotPassedOn rejects, from LevelDelivery on, an entry by which a banned party's credits could reach an account
// outside its ban. It covers the ways that checkNotBanned leaves open.
func checkNotPassedOn(t entryContext, e record.Entry) error {
	giver, err := giverIn(t, e)
	if err != nil || giver == (record.NodeID{}) {
		return err
	}
	if level, err := LevelOf(t); err != nil || level < record.LevelDelivery {
		return err
	}
	b, err := banOf(t, giver, t.now)
	if err != nil || b == nil {
		return err
	}
	if e.Transfer != nil { // The party may gather its own and its nodes' credits in order to withdraw them.
		if theirs, err := banOf(t, e.Transfer.To, t.now); err != nil || theirs != nil && theirs.N == b.N {
			return err
		}
	}
	return rejectf(ErrAuthor, "%v", b)
}

// giverIn returns the key that could use an entry to pass credits to a party of its choice, or zero if there is none.
func giverIn(t entryContext, e record.Entry) (none record.NodeID, _ error) {
	switch {
	case e.Transfer != nil, e.TopUp != nil && e.TopUp.Lease == record.Ref{}:
		return t.by, nil
	case e.Challenge != nil: // The provider gets the deposit of a challenge that is dismissed.
		return t.by, nil
	case e.Settle != nil && !isGateway(t, e.Settle.Voucher.By()): // A tenant can vouch for work that nobody has done.
		return e.Settle.Voucher.By(), nil
	case e.Check != nil && e.Check.Order != nil && e.Check.Checker != none && e.Check.Result.Accepts():
		return e.Check.Order.By(), nil // The job's filters can select the checker that the tenant pays.
	case e.Rotate != nil:
		return joiningKey(t, e.Rotate.Next)
	case e.Revoke != nil && e.Revoke.Next != nil:
		return joiningKey(t, *e.Revoke.Next)
	}
	return none, nil
}

// joiningKey returns the key that a Successor record would add to an account, or zero if the key already belongs to it.
// A key that joins an account brings along the nodes that it owns, and with them their holdback.
func joiningKey(s State, next record.Signed[record.Successor]) (record.NodeID, error) {
	of, err := AccountOf(s, next.By())
	return zeroIfDefault(of, next.Value.Account), err
}
