package client

import (
	"context"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// inRegion returns the gateways that may hold the data of a job bound to the region, in the given order.
func (c *Client) inRegion(ids []record.NodeID, region string) []record.NodeID {
	m := c.Mesh().Value
	return slices.DeleteFunc(ids, func(id record.NodeID) bool { return !m.MayHold(id, region) })
}

func errNoGatewayIn(region string) error {
	return &wire.Error{Code: wire.NoMatch, Next: "meshctl mesh gateway list",
		Text: fmt.Sprintf("no usable gateway is in region %s, and the job's data may not leave that region", region)}
}

// maxKnownRegions limits the cache of the regions of called services.
const maxKnownRegions = 4096

// gatewaysOf returns the gateways that may see the calls to a service, starting with the current one.
func (c *Client) gatewaysOf(ctx context.Context, job record.Ref) ([]record.NodeID, error) {
	if !c.Mesh().Value.HasRegions() {
		return c.gateways(), nil
	}
	c.mu.Lock()
	region, known := c.regions[job]
	c.mu.Unlock()
	if !known {
		for e, err := range c.Entries(ctx, wire.QueryRequest{Job: job, Kind: record.TypeJob, Limit: 1}) {
			if err != nil {
				return nil, err
			}
			region = e.Value.Job.Value.Needs.Region
			c.rememberRegion(job, region)
		}
	}
	ids := c.inRegion(c.gateways(), region)
	if len(ids) == 0 {
		return nil, errNoGatewayIn(region)
	}
	return ids, nil
}

func (c *Client) rememberRegion(job record.Ref, region string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.regions == nil || len(c.regions) >= maxKnownRegions {
		c.regions = map[record.Ref]string{}
	}
	c.regions[job] = region
}
