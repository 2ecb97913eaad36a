package client

import (
	"context"
	"crypto"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire/author"
)

// Append signs an entry with the client's key, writes it to the ledger and returns its index. It is idempotent:
// e.Idem is the idempotency key.
func (c *Client) Append(ctx context.Context, e record.Entry) (uint64, error) {
	at, err := c.author.Append(ctx, e)
	return at.Index, err
}

// AppendAs is like Append but signs with another of the user's keys, such as a node key.
func (c *Client) AppendAs(ctx context.Context, key crypto.Signer, e record.Entry) (uint64, error) {
	at, err := author.New(key, c.picker, c.Mesh().Value).Append(ctx, e)
	return at.Index, err
}
