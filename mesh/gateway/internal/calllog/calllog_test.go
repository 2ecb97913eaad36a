package calllog

import (
	"os"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

func open(t *testing.T, e *env.Env) *Log {
	t.Helper()
	l, err := Open(e, record.Ref{1})
	envtest.Must(t, err)
	return l
}

func newEnv(t *testing.T) *env.Env { return envtest.New(t, envtest.Config{Dir: t.TempDir()}).Env }

// begun and ended describe a session whose ID is the number of its first call.
func begun(first uint64) wire.KeptCalls {
	return wire.KeptCalls{Event: wire.SessionActive, Session: first, First: first}
}

func ended(first, answered, sent uint64) wire.KeptCalls {
	q := wire.KeptCalls{Session: first, First: first, From: first, Answered: answered}
	for range sent - first + 1 {
		q.Calls = append(q.Calls, wire.KeptCall{Data: trace.Enclose([]byte("call"))})
	}
	return q
}

func add(t *testing.T, l *Log, events ...wire.KeptCalls) {
	t.Helper()
	for _, q := range events {
		envtest.Must(t, l.Add(q))
	}
}

func TestLogSurvivesARestartATornWriteAndACompaction(t *testing.T) {
	e := newEnv(t)
	l := open(t, e)
	add(t, l, begun(1), ended(1, 2, 2), begun(3))
	envtest.Must(t, os.Truncate(l.file.path, l.file.size-1))
	l = open(t, e)
	if h := l.History(); h.IsOpen || h.Answered != 2 || !l.Has(1) {
		t.Fatalf("after a torn write: %+v", h)
	}
	add(t, l, begun(3), ended(3, 3, 3))
	l = open(t, e)
	l.Forget(2)
	if l = open(t, e); l.Has(2) || !l.Has(3) || l.file.changes != 1 {
		t.Errorf("after a snapshot, the log has %v in %d changes", l.calls, l.file.changes)
	}
}

func TestCallWithoutAReplyIsRepeatedOnlyIfALaterOneBuildsOnIt(t *testing.T) {
	for next, want := range map[uint64]bool{2: false, 3: true} {
		l := open(t, newEnv(t))
		add(t, l, begun(1), ended(1, 1, 2))
		if l.Has(2) {
			t.Error("the call is repeated although it may not have run")
		}
		add(t, l, begun(next), begun(4))
		if l.Has(2) != want {
			t.Errorf("after a session that began at %d, the log has the call: %v", next, l.Has(2))
		}
	}
}

func TestMissingCallsAreReportedUntilTheirLossIsAccepted(t *testing.T) {
	l := open(t, newEnv(t))
	add(t, l, begun(5))
	for _, c := range []struct {
		next      uint64
		losses    uint32
		isMissing bool
	}{{9, 0, false}, {4, 0, true}, {9, 1, true}} {
		if why := l.History().Missing(c.next, c.losses); (why != "") != c.isMissing {
			t.Errorf("%+v: %q", c, why)
		}
	}
	add(t, l, wire.KeptCalls{Event: wire.RepliesDiffer, From: 3})
	if l.History().Missing(9, 0) == "" {
		t.Error("another reply goes unnoticed")
	}
	add(t, l, wire.KeptCalls{Event: wire.LossAccepted, Losses: 1, Answered: 3}, ended(5, 8, 8))
	if why := l.History().Missing(4, 1); why != "" || l.Has(5) {
		t.Errorf("after the acceptance: %q, with the calls %v", why, l.calls)
	}
}

func TestLogHasNoRoomForLargeCalls(t *testing.T) {
	l := open(t, newEnv(t))
	call := func(size int) wire.KeptCall { return wire.KeptCall{Data: trace.Enclose(make([]byte, size))} }
	if l.HasRoomFor(wire.KeptCalls{Calls: []wire.KeptCall{call(trace.MaxInline + 1)}}) {
		t.Error("the log takes a call without its request")
	}
	var q wire.KeptCalls
	for range maxBytes/trace.MaxInline + 1 {
		q.Calls = append(q.Calls, call(trace.MaxInline))
	}
	if l.HasRoomFor(q) || !l.HasRoomFor(ended(1, 1, 1)) {
		t.Error("the log's limit is wrong")
	}
}
