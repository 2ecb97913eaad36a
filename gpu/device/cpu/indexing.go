package cpu

// This file has GetRows for tables with few columns, as the indexing of arrays uses them.

// maxShortRow is the length up to which a call for each row would cost more than copying it.
const maxShortRow = 16

// getShortRows is getRows for the rows from lo to hi of a float32 table with few columns.
func (o *call) getShortRows(lo, hi int) {
	n, size := int(o.c.N), o.c.K
	dst, table := o.dst[lo*n:hi*n], o.a[:int(size)*n]
	if n == 1 {
		getElements(dst, table, ints(o.b)[lo:hi])
		return
	}
	const block = 4 // words, which one instruction moves
	for i, id := range ints(o.b)[lo:hi] {
		from, to := int(id)*n, i*n
		switch {
		case id < 0 || uint32(id) >= size:
			o.getRows(lo + i)
		case n <= block && from+block <= len(table) && to+block <= len(dst): // The next rows overwrite the surplus.
			*(*[block]uint32)(dst[to : to+block]) = *(*[block]uint32)(table[from : from+block])
		default:
			copy(dst[to:to+n], table[from:])
		}
	}
}

func getElements(dst, table []uint32, ids []int32) {
	dst = dst[:len(ids)]
	for i, id := range ids {
		word := uint32(0x7fc00000)
		if uint(id) < uint(len(table)) {
			word = table[id]
		}
		dst[i] = word
	}
}
