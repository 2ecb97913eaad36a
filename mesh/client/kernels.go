package client

import (
	"bytes"
	"context"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// KernelVersion returns the version of the kernel table that a job of the module would get. That is the one that the
// module asks for, as far as the mesh's feature level allows. At a lower level, a gateway or keeper might lack the
// kernels, and would take an honest result for a wrong one. A module with own kernels cannot do without them, so it
// gets an error there.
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

// chooseKernels sets the request's version of the kernel table, whether it has device requests, is durable, and needs
// an exact device. It drops the class of kernels in a mesh that does not rank devices by class.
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
