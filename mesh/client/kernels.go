package client

import (
	"bytes"
	"context"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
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
	if kernel.RequestedVersion(r.Module) == kernel.CustomVersion {
		r.Needs.Features |= record.FeatureOwnKernels
	}
	c.chooseExactness(ctx, r)
	return nil
}
