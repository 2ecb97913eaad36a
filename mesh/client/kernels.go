package client

import (
	"bytes"
	"context"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// KernelVersion returns the version of the kernel table that a job of the module would get.
func (c *Client) KernelVersion(_ context.Context, module []byte) (kernel.Version, error) {
	return kernel.RequestedVersion(module), nil
}

// HasDeviceRequests reports whether the tasks of a job could make device requests; see guest.HasDeviceRequests.
func (c *Client) HasDeviceRequests(_ context.Context, r Request) (bool, error) {
	return r.hasDeviceRequests(), nil
}

func (r Request) hasDeviceRequests() bool {
	return !r.Record && r.Audit != record.AuditAny && bytes.Contains(r.Module, []byte(kernel.RequestsVariable))
}

// chooseKernels derives a request's needs from its module: the version of the kernel table, and whether the module
// makes device requests, is a durable service, or needs a bit-exact device.
func (c *Client) chooseKernels(ctx context.Context, r *Request) error {
	if err := r.chooseDurability(); err != nil {
		return err
	}
	if r.hasDeviceRequests() {
		r.Needs.Features |= record.FeatureDeviceRequests
	}
	if c.mayKeepWholeLogs(ctx, *r) {
		r.Needs.Features |= record.FeatureWholeLogs
	}
	r.Needs.Features |= record.FeatureKernels6 | record.FeatureKernels7
	version := kernel.RequestedVersion(r.Module)
	if version.Has(kernel.Custom) {
		r.Needs.Features |= record.FeatureOwnKernels
	}
	if version.Has(kernel.ArrayMap) {
		r.Needs.Features |= record.FeatureArrayKernels
	}
	if r.Needs.Features&record.FeatureArrayKernels != 0 {
		if err := c.requireArrayKernels(ctx); err != nil {
			return err
		}
	}
	if r.AsksForHalf() {
		c.PreferHalf(ctx, r)
	}
	c.chooseExactness(ctx, r)
	return nil
}

// requireArrayKernels returns an error if a gateway or a keeper may lack the array kernels, because its check would
// refute a right result. A mesh need not raise its level if all of them have the kernels.
func (c *Client) requireArrayKernels(ctx context.Context) error {
	if level, err := c.Level(ctx); err != nil || level >= record.LevelArrays {
		return err
	}
	for _, member := range c.greetKeepersAndGateways(ctx) {
		if member.Supports < record.LevelArrays {
			return &wire.Error{
				Code: wire.Invalid,
				Text: "a module with arrays or own kernels needs feature level 10, or gateways and keepers that all have it",
				Next: "have the operator upgrade them and run meshctl mesh upgrade",
			}
		}
	}
	return nil
}
