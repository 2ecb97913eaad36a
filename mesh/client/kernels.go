package client

import (
	"bytes"
	"context"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// KernelVersion returns the version of the table of built-in kernels that a job of the module would get. It is the
// version that the module asks for, capped by the mesh's feature level. Without the cap, a gateway or keeper might lack
// some kernels, and would take an honest result for a wrong one. A module that brings its own kernels cannot run with
// an older table, so it gets an error instead.
func (c *Client) KernelVersion(ctx context.Context, module []byte) (kernel.Version, error) {
	requested := kernel.RequestedVersion(module)
	if requested == kernel.BaseVersion {
		return kernel.BaseVersion, nil
	}
	switch level, err := c.Level(ctx); {
	case err == nil && requested >= kernel.CustomVersion && level < record.LevelOwnKernels:
		return kernel.BaseVersion, wire.RefuseOwnKernels()
	case err != nil || level < record.LevelKernels:
		return kernel.BaseVersion, err
	case level < record.LevelState:
		return 6, nil
	}
	return requested, nil
}

// HasDeviceRequests reports whether the tasks of a job could make device requests; see guest.HasDeviceRequests.
func (c *Client) HasDeviceRequests(ctx context.Context, r Request) (bool, error) {
	if r.Record || r.Audit == record.AuditAny || !bytes.Contains(r.Module, []byte(kernel.RequestsVariable)) {
		return false, nil
	}
	level, err := c.Level(ctx)
	return err == nil && level >= record.LevelState, err
}

// chooseKernels derives a request's needs from its module: the version of the kernel table, and whether the module
// makes device requests, is a durable service, or needs a bit-exact device. It clears the job's class of kernels if the
// mesh does not rank devices by class.
func (c *Client) chooseKernels(ctx context.Context, r *Request) error {
	if err := c.chooseDurability(ctx, r); err != nil {
		return err
	}
	if r.Needs.Class != 0 {
		if level, err := c.Level(ctx); err != nil {
			return err
		} else if level < record.LevelBilling {
			r.Needs.Class = 0
		}
	}
	if has, err := c.HasDeviceRequests(ctx, *r); err != nil {
		return err
	} else if has {
		r.Needs.Features |= record.FeatureDeviceRequests
	}
	if c.mayKeepWholeLogs(ctx, *r) {
		r.Needs.Features |= record.FeatureWholeLogs
	}
	version, err := c.KernelVersion(ctx, r.Module)
	if err != nil {
		return err
	}
	if version > kernel.BaseVersion {
		r.Needs.Features |= record.FeatureKernels6
	}
	if version >= 7 {
		r.Needs.Features |= record.FeatureKernels7
	}
	if version >= kernel.CustomVersion {
		r.Needs.Features |= record.FeatureOwnKernels
	}
	return c.chooseExactness(ctx, r)
}
