package localnode

import (
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
)

func TestSlowNodeKeepsItsLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base := filepath.Join(t.TempDir(), "node")
		lock, err := TakeNodeLock(base)
		r := &Running{lock: lock, Done: make(chan struct{}), cancel: func() {}, stopAlerts: func() {}}
		if err := errors.Join(err, r.Stop()); err != nil {
			t.Fatal(err)
		}
		if _, err := TakeNodeLock(base); !errors.Is(err, ErrTaken) {
			t.Errorf("while the node is still running: got %v, want ErrTaken", err)
		}
		close(r.Done)
		synctest.Wait()
		if lock, err = TakeNodeLock(base); err != nil {
			t.Fatal(err)
		}
		lock.Release()
	})
}
