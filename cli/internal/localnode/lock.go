package localnode

import (
	"context"
	"errors"
	"os"
	"time"
)

// AwaitLock takes an exclusive lock on a file, which lasts until the file is closed. It waits while another has it.
func AwaitLock(ctx context.Context, f *os.File) error {
	const pollInterval = 20 * time.Millisecond // A blocking call could not be interrupted.
	for {
		if err := tryLock(f); !errors.Is(err, ErrTaken) {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pollInterval):
		}
	}
}
