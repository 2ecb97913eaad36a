package keeper

import (
	"context"
	"crypto/ed25519"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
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

func openLedger(t *testing.T) *ledger.Ledger {
	pub, key, _ := ed25519.GenerateKey(nil)
	self := record.PublicKey(pub)
	mesh, err := record.Sign(key, record.Mesh{
		Name: "m", Keepers: []record.Member{{Key: self}}, Quorum: 1, Mint: self, Params: record.DefaultParams(),
	})
	if err != nil {
		t.Fatal(err)
	}
	l, err := ledger.Open("l", mesh, key, ledger.Config{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// A read during an election waits for the new leader, so that it sees every acknowledged entry. It waits no longer
// than catchUpTimeout.
func TestReadsWaitForALeader(t *testing.T) {
	l := openLedger(t)
	for takes, want := range map[time.Duration]time.Duration{
		0: 0, 15 * retryDelay: 15 * retryDelay, time.Hour: catchUpTimeout,
	} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			k := &Keeper{ledger: l, cfg: Config{Quorum: election{over: begin.Add(takes)}}}
			k.catchUp(t.Context())
			if time.Since(begin) != want {
				t.Errorf("an election of %v: read after %v, want %v", takes, time.Since(begin), want)
			}
		})
	}
}
