package client

import (
	"bytes"
	"context"
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// KernelVersion returns the version of the kernel table that a job of the module would get on up-to-date nodes.
func (c *Client) KernelVersion(ctx context.Context, module []byte) (kernel.Version, error) {
	version := kernel.RequestedVersion(module)
	if version.Has(kernel.ArrayMap) && c.requireLevel(ctx, record.LevelGuard) == nil {
		version = kernel.GuardedVersion | version&kernel.WithCustom
	}
	return version, nil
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
		if err := c.requireLevel(ctx, record.LevelArrays); err != nil {
			return err
		}
	}
	// A module that asks for version 9 may do so for its matmuls.
	if r.AsksForHalf() || r.AsksForInt8() || version.Has(kernel.ArrayMap) {
		c.PreferHalf(ctx, r)
	}
	if r.Needs.Features&record.FeatureKernels10 != 0 {
		if err := c.requireLevel(ctx, record.LevelGuard); err != nil {
			return err
		}
	}
	c.chooseExactness(ctx, r)
	return nil
}

// requireLevel returns an error if a gateway or a keeper may lack the kernels of LevelArrays or LevelGuard, because its
// check would refute a right result. A mesh need not raise its level if all of them have the kernels.
func (c *Client) requireLevel(ctx context.Context, needed record.Level) error {
	if level, err := c.Level(ctx); err != nil || level >= needed {
		return err
	}
	subject := "a module with arrays or own kernels"
	if needed == record.LevelGuard {
		subject = "a run that has begun in 16 bits or in int8"
	}
	for _, member := range c.greetKeepersAndGateways(ctx) {
		if member.Supports < needed {
			return &wire.Error{
				Code: wire.Invalid,
				Text: fmt.Sprintf("%s needs feature level %d, or gateways and keepers that all have it", subject, needed),
				Next: "have the operator upgrade them and run meshctl mesh upgrade",
			}
		}
	}
	return nil
}
