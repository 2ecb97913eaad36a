package identity

import (
	"bytes"
	"testing"

	"idlemesh/ledger/record"
)

func TestSessionExpiresAfterUseLimit(t *testing.T) {
	k, err := New()
	if err != nil {
		t.Fatal(err)
	}
	s := NewSealer()
	to := []record.PublicKey{k.PublicKey()}
	first, err := s.session(to)
	if err != nil {
		t.Fatal(err)
	}
	first.usesLeft = 1
	last, err := s.session(to)
	if err != nil || last != first {
		t.Fatalf("session = %p, %v; want the first, %p", last, err, first)
	}
	next, err := s.session(to)
	if err != nil || bytes.Equal(next.wrap, first.wrap) {
		t.Errorf("an exhausted session was reused: %v", err)
	}
}
