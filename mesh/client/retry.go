package client

import (
	"context"
	"time"

	"idlemesh/mesh/wire"
)

const (
	retryWindow   = 12 * time.Second // long enough for a gateway to restart
	retryInterval = 100 * time.Millisecond
)

// Retry calls f until it returns something other than [wire.Unavailable], for up to 12 seconds. It returns the last
// error of f, which must be idempotent.
func Retry(ctx context.Context, f func() error) error {
	for deadline := time.Now().Add(retryWindow); ; {
		err := f()
		if !wire.Is(err, wire.Unavailable) || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(retryInterval):
		}
	}
}
