package verify

import (
	"crypto/ed25519"
	"encoding/binary"
	"testing"

	"idlemesh/ledger/record"
)

// TestDrawn checks that a new provider's tasks are always audited and that later tasks are sampled at the expected
// rate.
func TestDrawn(t *testing.T) {
	const receipts = 50_000
	for _, tc := range []struct {
		audited   uint32
		low, high int
	}{
		{0, receipts, receipts}, {record.ProbationChecks - 1, receipts, receipts},
		{record.ProbationChecks, receipts / 60, receipts / 40},
	} {
		n := 0
		for i := range uint64(receipts) {
			var r record.Ref
			binary.BigEndian.PutUint64(r[:], i)
			if Drawn(record.Ref{7}, r, CheckRate(tc.audited, 0, 0)) {
				n++
			}
		}
		if n < tc.low || n > tc.high {
			t.Errorf("after %d audits: %d of %d receipts were selected", tc.audited, n, receipts)
		}
	}
	if Drawn(record.Ref{7}, record.Ref{1}, 0) {
		t.Error("a receipt was selected at rate 0")
	}
}

// TestDraw checks that the beacon is deterministic and depends on the tree head, the subject and the signing key.
func TestDraw(t *testing.T) {
	beacon := func(key byte, d Draw) record.Ref {
		s, err := record.Sign(ed25519.NewKeyFromSeed(append([]byte{key}, make([]byte, 31)...)), d)
		if err != nil {
			t.Fatal(err)
		}
		if opened, err := record.Open[Draw](s.Raw()); err != nil || opened.Value != d {
			t.Errorf("the signed Draw decodes as %+v, %v", opened.Value, err)
		}
		return s.Ref()
	}
	d := Draw{Root: record.Ref{1}, Of: record.Ref{2}}
	one := beacon(1, d)
	if again := beacon(1, d); again != one {
		t.Errorf("one draw gives %v, then %v", one, again)
	}
	for name, other := range map[string]record.Ref{
		"key": beacon(2, d), "tree head": beacon(1, Draw{record.Ref{3}, d.Of}),
		"receipt": beacon(1, Draw{d.Root, record.Ref{3}}),
	} {
		if other == one {
			t.Errorf("another %s gives the same beacon", name)
		}
	}
}
