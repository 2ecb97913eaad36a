package badge

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"iter"

	"idlemesh/ledger/record"
)

// Jobs and leases are encoded as rows of this many bytes, because there are too many for reflection.
const rowSize = len(shortRef{}) + 3*4 + 1

// The last byte of a row says what it holds.
const (
	jobRow = iota
	leaseRow
	countedLeaseRow
)

// MarshalBinary returns a cache of the Book for the same release. It omits keys, owners, members and parameters.
func (b *Book) MarshalBinary() ([]byte, error) {
	out, leases, err := b.Snapshot()
	if err != nil {
		return nil, err
	}
	for chunk := range leases {
		out = append(out, chunk...)
	}
	return out, b.Err()
}

// Snapshot is like MarshalBinary, but yields the leases that follow the head in chunks, each valid until the next. They
// may be read while the Book changes: a lease never changes, and adding a later one again has no effect.
func (b *Book) Snapshot() (head []byte, leases iter.Seq[[]byte], _ error) {
	var encoded bytes.Buffer
	if err := gob.NewEncoder(&encoded).Encode(b.saved); err != nil {
		return nil, nil, err
	}
	head, parties := encoded.Bytes(), uint32(len(b.Parties))
	for ref, tenant := range b.jobs {
		head = appendRow(head, ref, lease{tenant: tenant}, jobRow)
	}
	return head, func(yield func([]byte) bool) {
		var chunk []byte
		for ref, l := range b.leases.All() {
			switch {
			case max(l.provider, l.tenant) >= parties: // The lease is newer than the head.
			case l.counts:
				chunk = appendRow(chunk, ref, l, countedLeaseRow)
			default:
				chunk = appendRow(chunk, ref, l, leaseRow)
			}
			if len(chunk) >= chunkRows*rowSize {
				if !yield(chunk) {
					return
				}
				chunk = chunk[:0]
			}
		}
		yield(chunk)
	}, nil
}

const chunkRows = 2048

func appendRow(out []byte, ref shortRef, l lease, kind byte) []byte {
	out = append(out, ref[:]...)
	for _, n := range [...]uint32{l.provider, l.tenant, l.day} {
		out = binary.BigEndian.AppendUint32(out, n)
	}
	return append(out, kind)
}

var errCache = errors.New("the saved badges are damaged")

// UnmarshalBinary restores a cache into a new Book, which must be discarded after an error. The caller must then Add
// the covered entries about keys, owners, members and parameters again. Adding other covered entries has no effect.
func (b *Book) UnmarshalBinary(data []byte) error {
	r := bytes.NewReader(data)
	if err := gob.NewDecoder(r).Decode(&b.saved); err != nil {
		return fmt.Errorf("%w: %w", errCache, err)
	}
	if r.Len()%rowSize != 0 {
		return errCache
	}
	defer b.leases.BulkLoad()()
	b.numbers = make(map[record.NodeID]uint32, len(b.Parties))
	for i, id := range b.Parties {
		b.numbers[id] = uint32(i)
	}
	for rows := data[len(data)-r.Len():]; len(rows) > 0; rows = rows[rowSize:] {
		ref, word, kind := shortRef(rows), binary.BigEndian.Uint32, rows[rowSize-1]
		l := lease{word(rows[16:]), word(rows[20:]), word(rows[24:]), kind == countedLeaseRow}
		switch {
		case uint64(max(l.provider, l.tenant)) >= uint64(len(b.Parties)):
			return errCache
		case kind == jobRow:
			b.jobs[ref] = l.tenant
		default:
			b.leases.Set(ref, l)
		}
	}
	return nil
}
