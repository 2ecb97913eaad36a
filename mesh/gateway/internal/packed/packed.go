// Package packed encodes the tables of a gateway's files as sequences of fixed-size fields. A checkpoint's tables can
// have millions of rows, which is too many to decode by reflection.
package packed

import "encoding/binary"

// A Table is a sequence of fields. Writing appends a field and reading removes the first one. Reading past the end
// yields zeros.
type Table []byte

// PutID appends a node ID or a hash.
func (t *Table) PutID(id [32]byte) { *t = append(*t, id[:]...) }

// PutUint appends a big-endian integer.
func (t *Table) PutUint(n uint64) { *t = binary.BigEndian.AppendUint64(*t, n) }

// ID reads a field that PutID wrote.
func (t *Table) ID() (id [32]byte) {
	*t = (*t)[copy(id[:], *t):]
	return id
}

// Uint reads a field that PutUint wrote.
func (t *Table) Uint() uint64 {
	var b [8]byte
	*t = (*t)[copy(b[:], *t):]
	return binary.BigEndian.Uint64(b[:])
}
