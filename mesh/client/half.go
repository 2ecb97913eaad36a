package client

import (
	"context"
	"flag"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// AsksForHalf reports whether a request's arguments select 16-bit matmuls with the flag -math of the bundled modules.
func (r Request) AsksForHalf() bool {
	math := kernel.ExactMath
	r.readFlag("math", &math)
	return math != kernel.ExactMath
}

// AsksForInt8 is like AsksForHalf for the flag -precision.
func (r Request) AsksForInt8() bool {
	precision := kernel.Float32Precision
	r.readFlag("precision", &precision)
	return precision == kernel.Int8Precision
}

// readFlag sets to from each of a request's arguments that is the named flag.
func (r Request) readFlag(name string, to flag.Value) {
	for i, arg := range r.Args {
		key, value, hasValue := strings.Cut(arg, "=")
		if !hasValue && i+1 < len(r.Args) {
			value = r.Args[i+1]
		}
		if key == "-"+name || key == "--"+name {
			_ = to.Set(value) // The module reports a wrong value.
		}
	}
}

// PreferHalf gives a job version 10 of the kernel table, whose matmuls in 16 bits and in int8 are accurate on any
// input, and reports whether it has done so. It does not if that would lose the job its nodes, or its exact ones. The
// job then computes in float32 throughout, and gets version 9 on the same condition.
//
// A job with the label wire.FormatLabel continues a run, and keeps that run's format whatever the mesh has now.
func (c *Client) PreferHalf(ctx context.Context, r *Request) bool {
	const guarded = record.FeatureArrayKernels | record.FeatureKernels10
	prefer := func(features record.Features, level record.Level) {
		if r.Needs.Features&features != features && c.requireLevel(ctx, level) == nil && !c.losesNodes(ctx, *r, features) {
			r.Needs.Features |= features
		}
	}
	switch r.Labels[wire.FormatLabel] {
	case "":
		prefer(guarded, record.LevelGuard)
	case wire.Float32Format:
	default:
		r.Needs.Features |= guarded
	}
	prefer(record.FeatureArrayKernels, record.LevelArrays)
	return r.Needs.Features&guarded == guarded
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
