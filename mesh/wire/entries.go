package wire

import (
	"cmp"
	"fmt"
	"iter"

	"idlemesh/ledger/record"
)

// Open opens the entry of an answer to a query for that kind; zero is any. Other entries are
// refused, so that its reader can rely on its body whatever the keeper is.
func (r Row) Open(kind record.EntryType) (record.Signed[record.Entry], error) {
	e, err := record.Open[record.Entry](r.Entry)
	return r.accept(kind, e, err)
}

func (r Row) accept(kind record.EntryType, e record.Signed[record.Entry], err error) (record.Signed[record.Entry], error) {
	switch err = cmp.Or(err, e.Value.CheckBody()); {
	case err != nil:
	case kind != 0 && e.Value.Kind != kind:
		err = fmt.Errorf("it is a %v, not a %v", e.Value.Kind, kind)
	default:
		return e, nil
	}
	return record.Signed[record.Entry]{}, Refuse(Unverified, fmt.Sprintf("entry %d: %v", r.Index, err))
}

// An OpenRow is a row's entry with its signatures checked, and its place.
type OpenRow struct {
	record.Signed[record.Entry]
	Index uint64
	Time  record.Millis
}

// openAtOnce is how many rows have their signatures checked together.
const openAtOnce = 128

// OpenRows opens the answer to q as Row.Open does each row, but verifies signatures together.
// It ends with the first error, after all rows before it.
func OpenRows(q QueryRequest, rows iter.Seq2[Row, error]) iter.Seq2[OpenRow, error] {
	return func(yield func(OpenRow, error) bool) {
		var batch []Row
		for row, err := range rows {
			if err != nil {
				_ = openBatch(batch, q.Kind, yield) && yield(OpenRow{}, err)
				return
			}
			if batch = append(batch, row); q.Follow || len(batch) == openAtOnce { // a follower's next row may never come
				if !openBatch(batch, q.Kind, yield) {
					return
				}
				batch = batch[:0]
			}
		}
		openBatch(batch, q.Kind, yield)
	}
}

func openBatch(rows []Row, kind record.EntryType, yield func(OpenRow, error) bool) (more bool) {
	raws := make([]record.Raw, len(rows))
	for i, r := range rows {
		raws[i] = r.Entry
	}
	entries, errs := record.OpenEntries(raws, false)
	for i, r := range rows {
		e, err := r.accept(kind, entries[i], errs[i])
		if !yield(OpenRow{e, r.Index, r.Time}, err) || err != nil {
			return false
		}
	}
	return true
}
