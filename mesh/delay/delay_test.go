package delay

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestRetryEndsOnlyWithAFinalErrorOrItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		isEOF := func(err error) bool { return errors.Is(err, io.EOF) }
		start, final, calls := time.Now(), errors.New("final"), 0
		err := Retry(t.Context(), Backoff(time.Hour, 3*time.Hour), isEOF, func() error {
			if calls++; calls <= 4 {
				return io.EOF
			}
			return final
		})
		if took := time.Since(start); err != final || took != (1+2+3+3)*time.Hour {
			t.Errorf("got %v after %v", err, took)
		}
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, final)
		defer cancel()
		if err := Retry(ctx, Backoff(time.Second, time.Hour), isEOF, func() error { return io.EOF }); err != final {
			t.Errorf("got %v, want the context's cause", err)
		}
	})
}
