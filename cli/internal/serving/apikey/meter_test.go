package apikey

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
)

func TestCapHoldsAcrossRestarts(t *testing.T) {
	for name, tc := range map[string]struct {
		closed bool
		least  int64
	}{"closed": {true, 1000}, "crashed": {false, 990}} {
		s := In(t.TempDir())
		secret, added := s.Add(Key{Name: "a", Cap: 1})
		k, err := s.Check(secret)
		if err := errors.Join(added, err); err != nil {
			t.Fatal(err)
		}
		var granted atomic.Int64
		for range 2 {
			m := NewMeter(s)
			var all sync.WaitGroup
			for range 700 {
				all.Go(func() {
					if m.Charge(k, 1000) == nil {
						granted.Add(1)
					}
				})
			}
			all.Wait()
			if tc.closed {
				m.Close()
			}
		}
		if n, err := granted.Load(), NewMeter(s).Charge(k, 0); n < tc.least || n > 1000 || err != ErrCap {
			t.Errorf("%s: %d thousandths of the cap were granted, and then: %v", name, n, err)
		}
	}
}
