package ledger

import (
	"cmp"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// Each record.Rewind starts an epoch, and ledger time never decreases within one. The time index maps an epoch and a
// minute to the first index at or after that minute, so its values increase with its keys.

// minuteBits is the number of low bits of a time index key that hold the minute. The bits above hold the epoch.
const minuteBits = 48

func minute(t record.Millis) uint64 { return uint64(t) / 60_000 }

func minuteKey(epoch uint32, t record.Millis) []byte {
	return key(keyMinute, u64(uint64(epoch)<<minuteBits|minute(t)))
}

// timeAfter returns the ledger time after the entry.
func (p positionedEntry) timeAfter() record.Millis {
	if r := p.entry.Value.Rewind; r != nil {
		return r.To
	}
	return p.time
}

// deriveTimeIndex indexes an entry that starts a minute or ends an epoch. The entry's state must not be written yet.
func deriveTimeIndex(to writer, p positionedEntry) error {
	if p.index == 0 || minute(p.time) > minute(p.prior) {
		epoch, err := account.Rewinds(to)
		if err != nil {
			return err
		}
		to.set(minuteKey(epoch, p.time), u64(p.index))
	}
	if r := p.entry.Value.Rewind; r != nil {
		to.set(minuteKey(r.N, r.To), u64(p.index+1))
	}
	return nil
}

// An indexRange is the entries from index lo up to, but not including, hi.
type indexRange struct{ lo, hi uint64 }

// timeRanges returns, in order, the parts of a range that can hold entries from since until the given time. Zero means
// no limit. The limits are rounded outwards to whole minutes.
func timeRanges(r pebble.Reader, within indexRange, since, until record.Millis) (out []indexRange, err error) {
	if since <= 0 && until <= 0 {
		return []indexRange{within}, nil
	}
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: []byte(keyMinute), UpperBound: prefixEnd(keyMinute)})
	if err != nil {
		return nil, err
	}
	first := func(epoch uint32, t record.Millis) uint64 {
		if !it.SeekGE(minuteKey(epoch, t)) {
			return within.hi
		}
		if len(it.Value()) != 8 {
			err = corrupt("minute", it.Value())
			return within.hi
		}
		return min(binary.BigEndian.Uint64(it.Value()), within.hi)
	}
	for epoch, end := uint32(0), uint64(0); end < within.hi; epoch++ {
		end = first(epoch+1, 0)
		part := indexRange{max(within.lo, first(epoch, max(since, 0))), end}
		if until > 0 {
			part.hi = first(epoch, max(until, until+59_999))
		}
		out = append(out, part)
	}
	return out, cmp.Or(err, it.Error(), it.Close())
}
