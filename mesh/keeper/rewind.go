package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/clock"
	"idlemesh/mesh/wire"
)

// maxBlindRewind is the largest error that a keeper corrects on the word of its own clock. It covers a wrong time zone.
const maxBlindRewind = 26 * time.Hour

// LedgerAhead returns how far ledger time is in the future, or zero if that is within the tolerance for clocks. The
// ledger then refuses new jobs and bids as expired.
func (k *Keeper) LedgerAhead(now record.Millis) time.Duration {
	if ahead := (k.ledger.Time() - now).Duration(); ahead > clock.MaxSkew {
		return ahead
	}
	return 0
}

// ProposeRewind returns an entry that sets ledger time back to now, with the approvals of a quorum of keepers. The last
// argument is that of ApproveRewind.
func (k *Keeper) ProposeRewind(ctx context.Context, now record.Millis, confirmed bool) (record.Entry, error) {
	done, err := k.rewinds(ctx)
	if err != nil {
		return record.Entry{}, err
	}
	r, m := record.Rewind{N: done + 1, From: k.ledger.Time(), To: now}, k.ledger.Mesh().Value
	e := rewindEntry(r)
	var refusals []error
	for _, id := range wire.IDs(m.Keepers) {
		var a record.Signed[record.Approval]
		if id == k.cfg.ID {
			a, err = k.ApproveRewind(ctx, r, now, confirmed)
		} else {
			one, cancel := context.WithTimeout(ctx, leaderTimeout/2)
			a, err = wire.Call(one, k.cfg.Open, id, wire.ApproveRewind, r)
			cancel()
		}
		if err != nil {
			refusals = append(refusals, err)
		} else if e.Approvals = append(e.Approvals, a); len(e.Approvals) >= int(m.Quorum) {
			return e, nil
		}
	}
	return e, fmt.Errorf("too few keepers agree to set it back: %w", refusals[0])
}

func rewindEntry(r record.Rewind) record.Entry {
	return record.Entry{V: 1, Kind: record.TypeRewind, Idem: blob.Sum(fmt.Append(nil, "rewind ", r)), Rewind: &r}
}

func (k *Keeper) rewinds(ctx context.Context) (n uint32, _ error) {
	for row, err := range k.ledger.Query(ctx, ledger.Query{Kind: record.TypeRewind, Reverse: true, Limit: 1}) {
		if err != nil {
			return 0, err
		}
		e, err := record.OpenEntry(row.Entry)
		if err != nil {
			return 0, err
		}
		n = e.Value.Rewind.N
	}
	return n, nil
}

// ApproveRewind signs a correction of ledger time if it agrees with this keeper's ledger and with its clock. Unless
// other evidence has confirmed that clock, a large correction also needs a jump in the log.
func (k *Keeper) ApproveRewind(
	ctx context.Context, r record.Rewind, now record.Millis, confirmed bool,
) (a record.Signed[record.Approval], err error) {
	m, ahead := k.ledger.Mesh().Value, k.LedgerAhead(now)
	switch {
	case ahead == 0 || r.From != k.ledger.Time() || (r.To-now).Duration().Abs() > clock.MaxSkew:
		return a, wire.Refuse(wire.Denied, "keeper "+k.cfg.ID.Short()+" has another time")
	case !confirmed && ahead > maxBlindRewind:
		if err := k.checkJump(ctx, now); err != nil {
			return a, err
		}
	}
	matter, err := record.Matter(m, rewindEntry(r))
	if err != nil {
		return a, err
	}
	return record.Sign(k.cfg.Key, record.Approval{Matter: matter})
}

// checkJump returns an error unless the log shows that ledger time has jumped into the future. Such a jump leaves a gap
// around the present that is at least as long as the error. Without one, it is this keeper's clock that has fallen
// behind.
func (k *Keeper) checkJump(ctx context.Context, now record.Millis) error {
	errBehind := errors.New("the ledger shows no such jump, so this machine's clock is probably wrong; " +
		"set it and enable NTP")
	if first, err := k.ledger.Entry(0); err != nil || first.Time > now { // This saves reading the whole log.
		return cmp.Or(err, errBehind)
	}
	next := k.ledger.Time()
	for row, err := range k.ledger.Query(ctx, ledger.Query{Reverse: true}) {
		if err != nil {
			return err
		}
		if row.Time <= now {
			if next-row.Time+record.Span(clock.MaxSkew) >= k.ledger.Time()-now {
				return nil
			}
			break
		}
		next = row.Time
	}
	return errBehind
}
