package sandbox

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestASlowCompilerIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := slog.New(slog.NewTextHandler(&out, nil))
		logCompiling(log, "cuda:1").stop()
		c := logCompiling(log, "cuda:0")
		time.Sleep(20 * time.Second)
		c.set(12, 140)
		time.Sleep(20 * time.Second)
		c.stop()
		lines := strings.Split(out.String(), "\n")
		if len(lines) != 3 || !strings.HasSuffix(lines[0], "device=cuda:0 elapsed=15s") ||
			!strings.HasSuffix(lines[1], "device=cuda:0 elapsed=30s kernels=12/140") {
			t.Errorf("the log has:\n%s", &out)
		}
	})
}

func TestOnlyAStallEndsACheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stall := newStallTimer(t.Context(), checkTimeout)
		defer stall.stop()
		for range 50 {
			time.Sleep(checkTimeout - time.Second)
			stall.reset(checkTimeout)
		}
		if ctx.Err() != nil {
			t.Fatalf("a check that makes progress has ended: %v", context.Cause(ctx))
		}
		time.Sleep(checkTimeout + time.Second)
		if !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
			t.Errorf("after a stall, the cause is %v", context.Cause(ctx))
		}
	})
}
