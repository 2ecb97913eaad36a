package client

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Devices returns the state of each device of a provider. The caller must be the provider's operator.
func (c *Client) Devices(ctx context.Context, id record.NodeID) ([]wire.Device, error) {
	return collect(wire.Stream(ctx, c.endpoint, id, wire.DeviceStatus, wire.StatusRequest{}))
}

// Activity returns a provider's running tasks and memory use. The caller must be the provider's operator.
func (c *Client) Activity(ctx context.Context, id record.NodeID) (wire.ActivityReply, error) {
	return wire.Call(ctx, c.endpoint, id, wire.RunningTasks, wire.StatusRequest{})
}

// Duties returns what a node is doing apart from its running tasks. The caller must be the node's operator.
func (c *Client) Duties(ctx context.Context, id record.NodeID) (wire.DutiesReply, error) {
	return wire.Call(ctx, c.endpoint, id, wire.Duties, wire.StatusRequest{})
}

// Resources returns a provider's use of its disk, network and CPU. The caller must be the provider's operator.
func (c *Client) Resources(ctx context.Context, id record.NodeID) (wire.ResourcesReply, error) {
	return wire.Call(ctx, c.endpoint, id, wire.Resources, wire.StatusRequest{})
}

// FreeCaches has a node delete the cached data that no running task needs, and returns its size in bytes. The caller
// must be the node's operator.
func (c *Client) FreeCaches(ctx context.Context, id record.NodeID) (uint64, error) {
	rep, err := wire.Call(ctx, c.endpoint, id, wire.FreeCaches, wire.Ack{})
	return rep.Bytes, err
}
