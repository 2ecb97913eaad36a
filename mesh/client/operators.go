package client

import (
	"context"

	"idlemesh/ledger/record"
)

// IsOperator reports whether the client's key administers the mesh, according to the members that Mesh has.
func (c *Client) IsOperator() bool { return c.Mesh().Value.IsOperator(c.ID()) }

// SetOperators replaces a team's operators besides the mint, and returns the number of that membership change. The
// client's key must be an operator's. The call fails if Mesh lacks an earlier change; see RefreshMembers.
func (c *Client) SetOperators(ctx context.Context, keys []record.PublicKey) (change uint32, _ error) {
	m := c.Mesh().Value
	next := m.NextMembership()
	next.Operators = keys
	e, err := record.ApproveAsOperator(m, next, c.key)
	if err != nil {
		return 0, err
	}
	_, err = c.Append(ctx, e)
	return next.N, err
}

// Direct records a directive about a team's member or node. The client's key must be an operator's. The call retries
// while the keepers are unavailable.
func (c *Client) Direct(ctx context.Context, d record.Directive) error {
	e := record.Entry{Kind: record.TypeDirective, Idem: record.Ref(random(len(record.Ref{}))), Directive: &d}
	return Retry(ctx, func() error {
		_, err := c.Append(ctx, e)
		return err
	})
}
