package client

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"time"

	"idlemesh/mesh/blob"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// MaxOutage is how long a transfer or a wait allows the network or the gateway to recover. It covers an outage of three
// minutes, and the time to notice its end.
const MaxOutage = 3*time.Minute + 15*time.Second

// resume retries a resumable transfer after connection errors. It gives up once the transfer has made no progress for
// MaxOutage. Before the first byte, it retries only if the other side has not answered. The progress callback may be
// nil.
func resume(ctx context.Context, progress func(int64), transfer func(progress func(int64)) error) error {
	var furthest int64
	lastProgress := time.Now()
	for {
		err := transfer(func(n int64) {
			if n > furthest {
				furthest, lastProgress = n, time.Now()
			}
			if progress != nil {
				progress(n)
			}
		})
		if err == nil || !isConnectionError(err) || time.Since(lastProgress) > MaxOutage {
			return err
		}
		if furthest == 0 && !isUnanswered(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Second):
		}
	}
}

// An unansweredError marks an error that stands for a peer's silence, although it does not wrap that cause.
type unansweredError struct{ error }

func (e unansweredError) Unwrap() error { return e.error }

// isUnanswered reports whether a transfer failed because its peer was away.
func isUnanswered(err error) bool {
	_, isNetwork := errors.AsType[net.Error](err)
	_, isMarked := errors.AsType[unansweredError](err)
	return isNetwork || isMarked || wire.IsUnreachable(err) ||
		errors.Is(err, net.ErrClosed) || errors.Is(err, transport.ErrNoPath)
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
