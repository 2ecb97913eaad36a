package catalogue

import (
	"context"

	"idlemesh/mesh/client"
)

// Deprecated: Use [Entry.Stats].
func (e *Entry) Survey(ctx context.Context, cl *client.Client) (Stats, error) {
	return e.Stats(ctx, cl)
}
