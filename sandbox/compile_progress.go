package sandbox

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// compileLogInterval is the time between two log lines while a GPU driver compiles the kernels.
const compileLogInterval = 15 * time.Second

// A compileLog tells a node's owner that a device is not hung. It logs nothing if the driver's cache is warm.
type compileLog struct {
	kernels atomic.Pointer[string] // progress such as "12/140"; nil for OpenCL, which compiles all kernels in one call
	done    chan struct{}
	logging sync.WaitGroup
}

// logCompiling logs at intervals until stop is called.
func logCompiling(log *slog.Logger, device string) *compileLog {
	c, start := &compileLog{done: make(chan struct{})}, time.Now()
	c.logging.Go(func() {
		ticker := time.NewTicker(compileLogInterval)
		defer ticker.Stop()
		for {
			select {
			case <-c.done:
				return
			case <-ticker.C:
			}
			details := []any{"device", device, "elapsed", time.Since(start).Round(time.Second)}
			if kernels := c.kernels.Load(); kernels != nil {
				details = append(details, "kernels", *kernels)
			}
			log.Info("waiting for the driver, which compiles the kernels unless it has cached them", details...)
		}
	})
	return c
}

func (c *compileLog) set(done, total uint32) { c.kernels.Store(new(fmt.Sprint(done, "/", total))) }

func (c *compileLog) stop() {
	close(c.done)
	c.logging.Wait()
}

// A stallTimer cancels a context with the cause context.DeadlineExceeded, unless it is reset in time.
type stallTimer struct {
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

func newStallTimer(ctx context.Context, limit time.Duration) (context.Context, stallTimer) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, stallTimer{time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) }), cancel}
}

func (s stallTimer) reset(limit time.Duration) { s.timer.Reset(limit) }

func (s stallTimer) stop() {
	s.timer.Stop()
	s.cancel(nil)
}

// timeToFirstStep bounds the part of a check before its worker is ready. An OpenCL driver compiles within that part.
func (d *Device) timeToFirstStep() time.Duration {
	if strings.HasPrefix(d.name, "opencl:") {
		return checkTimeout + compileTimeout
	}
	return checkTimeout
}
