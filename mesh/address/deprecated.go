package address

import "idlemesh/ledger/record"

// Deprecated: Use [Book.Merge].
func (b Book) Hear(m record.Mesh, from record.NodeID, told map[record.NodeID][]string) error {
	return b.Merge(m, from, told)
}
