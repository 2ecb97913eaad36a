package client

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"idlemesh/mesh/blob"
	"idlemesh/mesh/transport"
)

// reconnectTimeout is how long an interrupted transfer waits for the network or the gateway to recover.
const reconnectTimeout = 3 * time.Minute

// resume retries a resumable transfer after connection errors. It gives up once the transfer has made no progress for
// reconnectTimeout. The progress callback may be nil.
func resume(ctx context.Context, progress func(int64), transfer func(progress func(int64)) error) error {
	var (
		furthest     int64
		lastProgress time.Time
	)
	for {
		err := transfer(func(n int64) {
			if n > furthest {
				furthest, lastProgress = n, time.Now()
			}
			if progress != nil {
				progress(n)
			}
		})
		if err == nil || !isConnectionError(err) || time.Since(lastProgress) > reconnectTimeout {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Second):
		}
	}
}

// isConnectionError reports whether a transfer failed because of its connection, rather than a refusal or a file
// error.
func isConnectionError(err error) bool {
	for _, final := range []error{
		blob.ErrMissing, blob.ErrDenied, blob.ErrQuota, blob.ErrFull, blob.ErrChanged, transport.ErrClosed,
	} {
		if errors.Is(err, final) {
			return false
		}
	}
	return !errors.As(err, new(*fs.PathError))
}
