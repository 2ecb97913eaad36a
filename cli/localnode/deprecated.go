package localnode

import (
	"context"

	"idlemesh/mesh/client"
	"idlemesh/mesh/durable"
)

// Deprecated: Use [client.Retry].
func Again(ctx context.Context, f func() error) error { return client.Retry(ctx, f) }

// Deprecated: Use [GPUIndex].
func CardNumber(device string) (int, bool) { return GPUIndex(device) }

// Deprecated: Use [DescribeGPUs].
func Cards() ([]string, error) { return DescribeGPUs() }

// Deprecated: Use [CountGPUs].
func CountCards() int { return CountGPUs() }

// Deprecated: Use [FindGPU].
func FindCard(ctx context.Context, want string) (string, error) { return FindGPU(ctx, want) }

// Deprecated: Use [PollInterval].
const LookAgain = PollInterval

// Deprecated: Use [durable.WriteFile].
func WriteFile(path string, b []byte) error { return durable.WriteFile(path, b) }
