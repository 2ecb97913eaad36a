package client

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/sniff"
	"idlemesh/mesh/wire"
)

// featuresTimeout is how long a submission waits for the gateways to name their features.
const featuresTimeout = 5 * time.Second

var errLacksFeature = errors.New("a node lacks the feature")

// mayKeepWholeLogs reports whether a job should have record.FeatureWholeLogs. All gateways must know the feature,
// because one that cut the log in a check would reject an honest result. All providers must too, so that the job loses
// none of them. A transcript rules it out, because any keeper may replay that.
func (c *Client) mayKeepWholeLogs(ctx context.Context, r Request) bool {
	if r.Record || r.Audit == record.AuditAny || !sniff.Logs(r.Module) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, featuresTimeout)
	defer cancel()
	if level, err := c.Level(ctx); err != nil || level < record.LevelCommerce {
		return false
	}
	asking, ctx := errgroup.WithContext(ctx)
	for _, id := range c.gateways() {
		asking.Go(func() error {
			if c.picker.Down(id) {
				return errLacksFeature
			}
			shared, err := wire.Call(ctx, c.endpoint, id, wire.SharedFeatures, wire.Ack{})
			if err == nil && shared&record.FeatureWholeLogs == 0 {
				return errLacksFeature
			}
			return err
		})
	}
	return asking.Wait() == nil
}
