package cmd

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/node"
)

// The node here takes 2 s to start and asks for a restart 2 s later, so the stops hit each phase of a restart.
func TestStopDuringARestartIsNoFailure(t *testing.T) {
	s := supervisor{log: slog.New(slog.DiscardHandler)}
	for stopAt := 2250 * time.Millisecond; stopAt < 12*time.Second; stopAt += 500 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(stopAt, cancel)
			err := s.runWithRestarts(ctx, func() error {
				if !delay.Sleep(ctx, 2*time.Second) {
					return ctx.Err()
				}
				delay.Sleep(ctx, 2*time.Second)
				return node.ErrRestart
			})
			if err != nil {
				t.Errorf("a stop after %v: %v", stopAt, err)
			}
		})
	}
}

func TestFailureAfterARestartIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := supervisor{log: slog.New(slog.DiscardHandler)}
		failure := errors.New("the port is taken")
		results := []error{node.ErrRestart, node.ErrRestart, failure}
		err := s.runWithRestarts(t.Context(), func() error {
			next := results[0]
			results = results[1:]
			return next
		})
		if !errors.Is(err, failure) {
			t.Errorf("got %v, want %v", err, failure)
		}
	})
}

func TestRestartWaitsForANodeThatStopsSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base := filepath.Join(t.TempDir(), "node")
		previous, err := localnode.TakeNodeLock(base)
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(5*localnode.CloseTime, func() { _ = previous.Release() })
		next, err := lockNode(t.Context(), base, 0)
		if err != nil {
			t.Fatal(err)
		}
		if err := next.Release(); err != nil {
			t.Error(err)
		}
	})
}
