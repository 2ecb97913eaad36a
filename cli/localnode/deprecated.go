package localnode

import (
	"context"

	"idlemesh/mesh/client"
	"idlemesh/mesh/durable"
)

// Deprecated: Use [client.Retry].
func Again(ctx context.Context, f func() error) error { return client.Retry(ctx, f) }

// Deprecated: Use [durable.WriteFile].
func WriteFile(path string, b []byte) error { return durable.WriteFile(path, b) }
