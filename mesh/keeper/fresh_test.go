package keeper

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger"
)

// An election is a fake quorum that simulates a leader election: it has no leader until a preset time.
type election struct {
	soloQuorum
	over time.Time
}

func (e election) Fresh(context.Context) error {
	if time.Now().Before(e.over) {
		return ledger.ErrUnordered
	}
	return nil
}

// A read during an election waits for the new leader, so that it sees every acknowledged entry. It waits no longer
// than catchUpTimeout.
func TestReadsWaitForALeader(t *testing.T) {
	for takes, want := range map[time.Duration]time.Duration{
		0: 0, 15 * retryDelay: 15 * retryDelay, time.Hour: catchUpTimeout,
	} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			k := &Keeper{cfg: Config{Quorum: election{over: begin.Add(takes)}}}
			if k.catchUp(t.Context()); time.Since(begin) != want {
				t.Errorf("an election of %v: read after %v, want %v", takes, time.Since(begin), want)
			}
		})
	}
}
