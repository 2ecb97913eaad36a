package record_test

import (
	"bytes"
	"crypto/ed25519"
	"reflect"
	"testing"

	"github.com/fxamacker/cbor/v2"
	"github.com/veraison/go-cose"

	"idlemesh/ledger/record"
)

// An ed25519Verifier is a cose.Verifier for algorithm -19 (Ed25519), which go-cose does not support yet.
type ed25519Verifier ed25519.PublicKey

func (ed25519Verifier) Algorithm() cose.Algorithm { return -19 }

func (k ed25519Verifier) Verify(content, sig []byte) error {
	if !ed25519.Verify(ed25519.PublicKey(k), content, sig) {
		return cose.ErrVerification
	}
	return nil
}

// TestReceiptIsEAT checks that generic COSE and CBOR libraries can verify a receipt and read its registered claims.
func TestReceiptIsEAT(t *testing.T) {
	r := record.Receipt{
		Issued: 1_800_000_000, Lease: record.Ref{7}, Ran: "engine 1",
		Shard: 3, End: record.Exited,
	}
	s, err := record.Sign(key(1), r)
	if err != nil {
		t.Fatal(err)
	}
	var msg cose.Sign1Message
	if err := msg.UnmarshalCBOR(s.Raw()); err != nil {
		t.Fatal(err)
	}
	kid, _ := msg.Headers.Protected[cose.HeaderLabelKeyID].([]byte)
	if err := msg.Verify(nil, ed25519Verifier(kid)); err != nil || !bytes.Equal(kid, s.Key[:]) {
		t.Fatalf("signed by %x: %v", kid, err)
	}
	claims := map[int64]any{}
	if err := cbor.Unmarshal(msg.Payload, &claims); err != nil {
		t.Fatal(err)
	}
	const iat, nonce, swname, own = 6, 10, 270, -65537
	if _, ok := claims[own].(map[any]any); !ok || len(claims) != 4 {
		t.Errorf("claims %v", claims)
	}
	if claims[iat] != uint64(1_800_000_000) ||
		!reflect.DeepEqual(claims[nonce], append([]byte{7}, make([]byte, 31)...)) || claims[swname] != "engine 1" {
		t.Errorf("claims %v", claims)
	}
}

// legacyReceiptBytes returns a receipt encoded in the legacy format, from before it used registered claims.
func legacyReceiptBytes(t testing.TB) []byte {
	b, err := record.Encode(map[int]any{1: record.Ref{7}, 2: record.Ref{8}, 3: 1, 4: 2, 5: record.Ref{},
		6: record.Ref{}, 8: record.Device{},
		9: 0, 10: record.Exited, 11: record.Usage{}, 12: 5, 13: record.Phases{}, 15: "engine 1"})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestLegacyReceiptRoundTrips checks that a legacy receipt re-encodes to the same bytes, so that its signature stays
// valid.
func TestLegacyReceiptRoundTrips(t *testing.T) {
	b := legacyReceiptBytes(t)
	var r record.Receipt
	if err := record.Decode(b, &r); err != nil {
		t.Fatal(err)
	}
	if r.Lease != (record.Ref{7}) || r.Job != (record.Ref{8}) || r.Attempt != 2 ||
		r.Ran != "engine 1" || r.Started != 5 {
		t.Errorf("read as %+v", r)
	}
	s, err := record.Sign(key(1), r)
	if err != nil || !bytes.Contains(s.Raw(), b) {
		t.Errorf("re-signing changed the encoding (error: %v)", err)
	}
}

// FuzzReceipt checks that both receipt formats re-encode to the bytes they were decoded from.
func FuzzReceipt(f *testing.F) {
	r := record.Receipt{Issued: 1, Lease: record.Ref{7}, Ran: "x"}
	b, err := record.Encode(r)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add(legacyReceiptBytes(f))
	f.Fuzz(func(t *testing.T, b []byte) {
		var r record.Receipt
		if record.Decode(b, &r) != nil {
			return
		}
		if again, err := record.Encode(r); err != nil || !bytes.Equal(again, b) {
			t.Fatalf("encoded as %x, %v", again, err)
		}
	})
}
