package client

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/sniff"
	"idlemesh/mesh/wire"
)

// featuresTimeout is how long a submission waits for the gateways to name their features.
const featuresTimeout = 5 * time.Second

var errLacksFeature = errors.New("a node lacks the feature")

// mayKeepWholeLogs reports whether a job should have record.FeatureWholeLogs. The gateways that answer must know
// the feature, because one that cut the log in a check would dispute an honest result. Their providers must too, so
// that the job loses none of them. A transcript rules it out, because any keeper may replay that.
func (c *Client) mayKeepWholeLogs(ctx context.Context, r Request) bool {
	if r.Record || r.Audit == record.AuditAny || !sniff.Logs(r.Module) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, featuresTimeout)
	defer cancel()
	var isKnown atomic.Bool
	asking, ctx := errgroup.WithContext(ctx)
	for _, id := range slices.DeleteFunc(c.gateways(), c.picker.Down) {
		asking.Go(func() error {
			shared, err := wire.Call(ctx, c.endpoint, id, wire.SharedFeatures, wire.Ack{})
			if wire.IsUnknownRPC(err) || err == nil && shared&record.FeatureWholeLogs == 0 {
				return errLacksFeature
			}
			if err == nil {
				isKnown.Store(true)
			}
			return nil
		})
	}
	return asking.Wait() == nil && isKnown.Load()
}
