package client

import (
	"context"

	"idlemesh/gpu/profile"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Profile returns the profile of a task whose job has the label wire.ProfileLabel. The provider keeps it for some
// minutes after the task's end. The result is nil at other times.
func (c *Client) Profile(ctx context.Context, job record.Ref, shard uint32) (*profile.Run, error) {
	rep, err := callJobGateway(ctx, c, job, wire.Profile, wire.MetricsRequest{Job: job, Shard: shard})
	if rep.Run != nil && !rep.Run.WithinLimits() {
		return nil, wire.Refuse(wire.Invalid, "the provider's profile exceeds the limits")
	}
	return rep.Run, err
}
