package gateway

import "testing"

// The table lists every change of a job's state. docs/internals/architecture.md shows the same transitions.
func TestJobTransitions(t *testing.T) {
	type change struct {
		from  jobState
		event jobEvent
	}
	want := map[change]jobState{
		{observing, evNamed}: standingBy, {observing, evAssigned}: loading, {observing, evClosed}: ended,
		{standingBy, evAssigned}: loading, {standingBy, evClosed}: ended,
		{loading, evLoaded}: active, {loading, evReplaced}: standingBy, {loading, evClosed}: ended,
		{active, evFinished}: closing, {active, evAssigned}: loading, {active, evReplaced}: standingBy,
		{active, evClosed}:       ended,
		{closing, evCloseFailed}: active, {closing, evAssigned}: loading, {closing, evReplaced}: standingBy,
		{closing, evClosed}: ended,
	}
	for s := observing; s <= ended; s++ {
		for e := evNone; e <= evCloseFailed; e++ {
			next, changes := want[change{s, e}]
			if !changes {
				next = s
			}
			if got := s.after(e); got != next {
				t.Errorf("state %d after event %d is %d, want %d", s, e, got, next)
			}
		}
	}
}
