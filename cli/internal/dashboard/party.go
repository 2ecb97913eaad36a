package dashboard

import (
	"context"

	"idlemesh/cli/internal/localnode"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// A party is an account or a node with its name, as the template "party" shows it.
type party struct {
	ID   record.NodeID
	Name string
}

// A directory holds the names of the parties on a page.
type directory map[record.NodeID]string

func lookUp[T any](ctx context.Context, cl *client.Client, rows []T, id func(T) record.NodeID) directory {
	ids := make([]record.NodeID, len(rows))
	for i, r := range rows {
		ids[i] = id(r)
	}
	return localnode.Names(ctx, cl, ids...)
}

// Of returns a party with its name.
func (d directory) Of(id record.NodeID) party { return party{id, d[id]} }
