package relaylog

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/check"
	"idlemesh/sandbox/trace"
)

type fixture struct {
	*testing.T
	store   *blob.Store
	journal *Journal
	isFull  bool
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, journal: &Journal{Path: filepath.Join(t.TempDir(), "journal"), Key: [32]byte{1}}}
	var err error
	f.store, err = blob.Open(t.TempDir(), nil, blob.Config{BeforeWrite: func() error {
		if f.isFull {
			return syscall.ENOSPC
		}
		return nil
	}})
	f.must(errors.Join(err, os.WriteFile(f.journal.Path, nil, 0o600)))
	t.Cleanup(func() { f.must(f.store.Close()) })
	return f
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// open returns the log as a gateway finds it after a crash.
func (f *fixture) open() *Log { return Open(f.store, Index{Room: 1 << 30}, f.journal) }

// wantLog verifies that a lease has been sent the messages, and has answered each with its first byte.
func (f *fixture) wantLog(l *Log, lease record.Ref, messages ...[]byte) {
	f.Helper()
	var want []check.Relayed
	for i, m := range messages {
		want = append(want, check.Relayed{Request: trace.DigestOf(m), Response: trace.DigestOf(m[:1])})
		if got, err := l.Message(trace.DigestOf(m)); err != nil || !bytes.Equal(got, m) {
			f.Errorf("message %d differs: %v", i, err)
		}
	}
	if got, err := l.Relayed(lease); err != nil || !slices.Equal(got, want) {
		f.Errorf("the log has %d exchanges, want %d: %v", len(got), len(want), err)
	}
}

func TestLogOutlastsACrashAfterAnyMessage(t *testing.T) {
	large := func(b byte) []byte { return bytes.Repeat([]byte{b}, maxJournaled) }
	messages := [][]byte{[]byte("first"), large(1), []byte("first"), []byte("second"), large(2), large(1), []byte("last")}
	for _, isFull := range []bool{false, true} {
		f := newFixture(t)
		f.isFull = isFull
		for i, m := range messages {
			l := f.open()
			l.Sending(record.Ref{1}, m)(m[:1])
			l.Sending(record.Ref{2}, m)(m[:1])
			f.wantLog(f.open(), record.Ref{1}, messages[:i+1]...)
		}
		f.open().Flush()
		f.wantLog(f.open(), record.Ref{2}, messages...)
	}
}

func TestTornRecordIsDroppedAndDamageVoidsTheLog(t *testing.T) {
	f, lease := newFixture(t), record.Ref{1}
	f.open().Sending(lease, []byte("sent"))([]byte("s"))
	sent, err := os.ReadFile(f.journal.Path)
	f.must(err)
	f.open().Sending(lease, []byte("torn"))
	all, err := os.ReadFile(f.journal.Path)
	f.must(err)
	if bytes.Contains(all, []byte("sent")) {
		t.Error("the journal holds a message in the clear")
	}
	for _, end := range []int{len(sent) + 1, len(sent) + headerSize, len(all) - 1} {
		f.must(os.WriteFile(f.journal.Path, all[:end], 0o600))
		f.open().Sending(lease, []byte("next"))([]byte("n"))
		f.wantLog(f.open(), lease, []byte("sent"), []byte("next"))
	}
	for at := range sent {
		damaged := bytes.Clone(sent)
		damaged[at] ^= 1
		f.must(os.WriteFile(f.journal.Path, damaged, 0o600))
		first, second := f.open(), f.open()
		if first.IsComplete() || second.IsComplete() {
			t.Fatalf("damage at byte %d goes unnoticed", at)
		}
	}
}

func TestLogBeyondItsLimitsStaysIncomplete(t *testing.T) {
	f := newFixture(t)
	l := Open(f.store, Index{Room: entrySize + 1}, f.journal)
	l.Sending(record.Ref{1}, []byte("ab"))(nil)
	if l.IsComplete() || f.open().IsComplete() {
		t.Error("the log has exceeded its room")
	}
	f.isFull = true
	l = Open(f.store, Index{Room: 1 << 30}, nil)
	l.Sending(record.Ref{1}, make([]byte, maxPending+1))
	l.Sending(record.Ref{1}, nil)
	if l.IsComplete() {
		t.Error("the log holds any amount in memory")
	}
}

func TestJournalContinuesTheIndexOfAnEarlierRelease(t *testing.T) {
	f, lease, old := newFixture(t), record.Ref{1}, []byte("old")
	chunk, err := blob.PutEncrypted(f.store.PutBytes, old)
	f.must(err)
	request, response := trace.DigestOf(old), trace.DigestOf(old[:1])
	x := Index{
		Room: 1 << 20, Chunks: []record.Blob{chunk}, Places: slices.Concat(request[:], make([]byte, 8)),
		Relayed: slices.Concat(lease[:], request[:], response[:]),
	}
	Open(f.store, x, f.journal).Sending(lease, []byte("new"))([]byte("n"))
	f.wantLog(Open(f.store, x, f.journal), lease, old, []byte("new"))
}
