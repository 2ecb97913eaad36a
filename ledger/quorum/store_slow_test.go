//go:build slow

package quorum

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"
)

// TestStoreCrash simulates a power failure at each file write of the raft store. Acknowledged log entries and the
// vote must survive, however much unsynced data is kept.
//
// Slow: This campaign reopens the store after each simulated crash.
func TestStoreCrash(t *testing.T) {
	mem, rng := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 2))
	var (
		mu         sync.Mutex // Pebble writes from several goroutines
		last, vote uint64     // the last acknowledged log index and vote
		ops        int
	)
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsRead {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		ops++
		for _, kept := range []int{0, 50, 100} {
			left := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rng})
			checkStore(t, left, last, vote)
		}
		return nil
	}))
	s, err := openStore(fs, "log", 1, quiet)
	if err != nil {
		t.Fatal(err)
	}
	for i := uint64(1); i <= 60; i += 3 {
		logs := []*raft.Log{storedLog(i), storedLog(i + 1), storedLog(i + 2)}
		if err := s.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
		mu.Lock()
		last = i + 2
		mu.Unlock()
		if err := s.SetUint64([]byte("vote"), i); err != nil {
			t.Fatal(err)
		}
		mu.Lock()
		vote = i
		mu.Unlock()
	}
	if err := s.close(); err != nil {
		t.Fatal(err)
	}
	if ops < 100 {
		t.Errorf("only %d file operations, want at least 100", ops)
	}
}

func checkStore(t *testing.T, fs vfs.FS, last, vote uint64) {
	t.Helper()
	s, err := openStore(fs, "log", 1, quiet)
	if err != nil {
		t.Fatalf("reopening after %d stored entries: %v", last, err)
	}
	defer s.close()
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if err := s.GetLog(i, &l); err != nil || !bytes.Equal(l.Data, storedLog(i).Data) || l.Term != i/7 {
			t.Fatalf("log %d of %d: %v", i, last, err)
		}
	}
	if got, err := s.GetUint64([]byte("vote")); vote > 0 && (err != nil || got < vote) {
		t.Fatalf("vote is %d, want at least %d, %v", got, vote, err)
	}
}
