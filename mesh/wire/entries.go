package wire

import (
	"cmp"
	"errors"
	"fmt"
	"iter"

	"idlemesh/ledger/record"
)

// Open decodes and verifies the row's entry. If the kind argument is not zero, entries of any other kind are
// rejected, so callers can use the entry's body without trusting the keeper.
func (r Row) Open(kind record.EntryType) (record.Signed[record.Entry], error) {
	e, err := record.Open[record.Entry](r.Entry)
	return r.accept(kind, e, err)
}

func (r Row) accept(
	kind record.EntryType, e record.Signed[record.Entry], err error,
) (record.Signed[record.Entry], error) {
	switch err = cmp.Or(err, e.Value.CheckBody()); {
	case errors.Is(err, record.ErrNewer):
		return record.Signed[record.Entry]{}, fmt.Errorf("entry %d: %w", r.Index, record.ErrNewer)
	case err != nil:
	case kind != 0 && e.Value.Kind != kind:
		err = fmt.Errorf("the entry has type %v, want %v", e.Value.Kind, kind)
	default:
		return e, nil
	}
	return record.Signed[record.Entry]{}, Refuse(Unverified, fmt.Sprintf("entry %d: %v", r.Index, err))
}

// An OpenRow is a ledger entry with verified signatures, together with its log index and time.
type OpenRow struct {
	record.Signed[record.Entry]
	Index uint64
	Time  record.Millis
}

// verifyBatchSize is the number of rows whose signatures are verified in one batch.
const verifyBatchSize = 128

// OpenRows applies Row.Open to each row of the response to q, using batch signature verification. It yields all rows
// before the first error, then that error, and stops.
func OpenRows(q QueryRequest, rows iter.Seq2[Row, error]) iter.Seq2[OpenRow, error] {
	return func(yield func(OpenRow, error) bool) {
		var batch []Row
		for row, err := range rows {
			if err != nil {
				_ = openBatch(batch, q.Kind, yield) && yield(OpenRow{}, err)
				return
			}
			// Do not wait for a full batch when following the log, because the next row may never arrive.
			if batch = append(batch, row); q.Follow || len(batch) == verifyBatchSize {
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
