package client

import (
	"bytes"
	"context"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
)

// chooseKernels asks for the newest kernel table if the module can use it and the mesh's feature level allows it. At a
// lower level, a gateway or keeper might lack the kernels, and would take an honest result for a wrong one.
func (c *Client) chooseKernels(ctx context.Context, r *Request) error {
	if !bytes.Contains(r.Module, []byte(kernel.VersionVariable)) {
		return nil
	}
	level, err := c.Level(ctx)
	if err == nil && level >= record.LevelKernels {
		r.Needs.Features |= record.FeatureKernels6
	}
	return err
}
