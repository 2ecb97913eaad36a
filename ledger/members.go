package ledger

import (
	"context"
	"fmt"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// Mesh returns the mesh with the log's membership changes applied. If the mesh that was passed to Open has more
// changes, because this copy of the log is behind, Mesh returns that one. If the store cannot be read, it returns the
// last result.
func (l *Ledger) Mesh() record.Signed[record.Mesh] {
	known := l.members.Load()
	m := *known
	if n, err := l.memberChanges(); err != nil || n <= m.Value.MemberChanges() {
		return m
	}
	m = l.mesh
	for row, err := range l.Query(context.Background(), Query{Kind: record.TypeMembership}) {
		if err != nil {
			return *known
		}
		// The approvals are verified again, because the store may be an unverified copy.
		e, err := record.OpenEntry(row.Entry)
		if err != nil || m.Value.CheckMembership(e.Value) != nil {
			return *known
		}
		m.Value = m.Value.WithMembers(*e.Value.Membership, row.Index)
	}
	if !m.Value.Extends(known.Value) {
		return *known
	}
	l.members.CompareAndSwap(known, &m)
	return m
}

// IsOperatorsNode reports whether one of the mesh's operators owns a node.
func (l *Ledger) IsOperatorsNode(node record.NodeID) (bool, error) {
	m := l.Mesh().Value
	release, err := l.acquire()
	if err != nil {
		return false, err
	}
	defer release()
	is, err := account.IsOperatorsNode(l.view(), m, node)
	return is, l.guard.checkRead(err)
}

// memberChanges returns the number of membership changes in the store.
func (l *Ledger) memberChanges() (uint32, error) {
	release, err := l.acquire()
	if err != nil {
		return 0, err
	}
	defer release()
	var c record.Membership
	err = l.view().Fact(account.Name{Kind: account.FactMembers}, &c)
	return c.N, err
}

// MemberChain returns the membership changes under a quorum-signed head of this log, in the form that tree.OpenChain
// verifies. The result is nil if the head covers no change.
func (l *Ledger) MemberChain(ctx context.Context, head tree.Head) ([]byte, error) {
	var proofs []tree.Proof
	for row, err := range l.Query(ctx, Query{Kind: record.TypeMembership, Size: head.Size}) {
		var p tree.Proof
		if err == nil {
			p, err = l.ProveUnder(head, row.Index)
		}
		if err != nil {
			return nil, fmt.Errorf("membership chain: %w", err)
		}
		proofs = append(proofs, p)
	}
	if len(proofs) == 0 || head.Size == 0 { // A query with a size of zero covers the whole log.
		return nil, nil
	}
	return tree.EncodeChain(proofs)
}
