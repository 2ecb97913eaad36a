package client

import (
	"context"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
)

// AsksForHalf reports whether a request's arguments select 16-bit matmuls with the flag -math of the bundled modules.
func (r Request) AsksForHalf() bool {
	math := kernel.ExactMath
	for i, arg := range r.Args {
		name, value, hasValue := strings.Cut(arg, "=")
		if !hasValue && i+1 < len(r.Args) {
			value = r.Args[i+1]
		}
		if name == "-math" || name == "--math" {
			_ = math.Set(value) // The module reports a wrong value.
		}
	}
	return math != kernel.ExactMath
}

// PreferHalf gives a job the version of the kernel table that has 16-bit matmuls, and reports whether it has done so.
// It does not if that would lose the job its nodes, or its exact ones. The job then computes in float32 throughout.
func (c *Client) PreferHalf(ctx context.Context, r *Request) bool {
	const half = record.FeatureArrayKernels
	if r.Needs.Features&half == 0 && c.requireArrayKernels(ctx) == nil && !c.losesNodes(ctx, *r, half) {
		r.Needs.Features |= half
	}
	return r.Needs.Features&half != 0
}

// losesNodes reports whether the best nodes that match a request all lack a feature. Exact nodes are the better ones.
func (c *Client) losesNodes(ctx context.Context, r Request, feature record.Features) bool {
	matchesWith := func(more record.Features) bool {
		probe := r
		probe.Needs.Features |= more
		return c.matches(ctx, probe)
	}
	for _, exactness := range []record.Features{record.ExactFeatures, 0} {
		if matchesWith(exactness | feature) {
			return false
		}
		if matchesWith(exactness) {
			return true
		}
	}
	return false
}
