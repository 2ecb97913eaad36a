package client

import (
	"bytes"
	"context"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
)

// KernelVersion returns the version of the kernel table that a job of the module would get. That is the newest if the
// module can use it and the mesh's feature level allows it. At a lower level, a gateway or keeper might lack the
// kernels, and would take an honest result for a wrong one.
func (c *Client) KernelVersion(ctx context.Context, module []byte) (kernel.Version, error) {
	if !bytes.Contains(module, []byte(kernel.VersionVariable)) {
		return kernel.BaseVersion, nil
	}
	if level, err := c.Level(ctx); err != nil || level < record.LevelKernels {
		return kernel.BaseVersion, err
	}
	return kernel.LatestVersion, nil
}

// chooseKernels sets the request's version of the kernel table. It drops the class of kernels in a mesh that does not
// rank devices by class.
func (c *Client) chooseKernels(ctx context.Context, r *Request) error {
	if r.Needs.Class != 0 {
		if level, err := c.Level(ctx); err != nil {
			return err
		} else if level < record.LevelBilling {
			r.Needs.Class = 0
		}
	}
	version, err := c.KernelVersion(ctx, r.Module)
	if version > kernel.BaseVersion {
		r.Needs.Features |= record.FeatureKernels6
	}
	return err
}
