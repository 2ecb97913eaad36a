package node

import "errors"

// Health returns an error if the node is a keeper that cannot take entries, because it knows no leader.
func (n *Node) Health() error {
	if known, _ := n.leadership(); n.keeper != nil && !known {
		return errors.New("the keepers have no leader; see meshctl mesh keeper list")
	}
	return nil
}

// leadership reports whether a keeper knows a leader, and whether it is that leader. A mesh's only keeper always is.
func (n *Node) leadership() (known, leads bool) {
	q := n.quorum.Load()
	if q == nil {
		return true, true
	}
	id, known := q.Leader()
	return known, known && id == n.ID()
}
