//go:build slow

package openai

import (
	"errors"
	"sync/atomic"
	"testing"

	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/wire"
)

// Slow: This campaign repeats a task once for each call that can fail.
func TestTaskSurvivesAFailureAtEveryCallAndIsChargedOnce(t *testing.T) {
	s := newTaskServer(t)
	_, want := s.double(t, "")
	for _, failure := range []error{errors.New("the node is lost"), &wire.Error{Code: wire.Unavailable}} {
		for _, failing := range []int32{1, 3, 5, 7} { // The task runs in call 5.
			var calls atomic.Int32
			tamper := func(*protocol.Reply) error {
				if calls.Add(1) == failing {
					return failure
				}
				return nil
			}
			s.tamper.Store(&tamper)
			if status, cost := s.double(t, ""); status != 200 || cost != want || cost == 0 || calls.Load() <= 9 {
				t.Errorf("%v in call %d of %d: got %d at a cost of %v, want %v", failure, failing, calls.Load(), status,
					cost, want)
			}
		}
	}
}
