package record

import (
	"bytes"
	"math"
	"testing"
)

// TestByteStringsMatchEncoder compares the hand-written byte string codec with the CBOR library at each length where
// the header size changes.
func TestByteStringsMatchEncoder(t *testing.T) {
	for _, n := range []int{0, 1, 23, 24, 255, 256, 65_535, 65_536, 70_000} {
		want, err := Encode(make([]byte, n))
		if err != nil {
			t.Fatal(err)
		}
		got := appendBytes(nil, make([]byte, n))
		if !bytes.Equal(got, want) {
			t.Errorf("%d bytes: %x…, want %x…", n, got[:5], want[:5])
		}
		s, rest, ok := cutBytes(append(got, 1, 2))
		if !ok || len(s) != n || len(rest) != 2 {
			t.Errorf("%d bytes are read as %d, %v", n, len(s), ok)
		}
		for cut := range min(n, 10) {
			if _, _, ok := cutBytes(got[:cut]); ok {
				t.Errorf("cutBytes accepted input truncated to %d of %d bytes", cut, len(got))
			}
		}
	}
	for _, long := range [][]byte{
		{0x58, 1, 0}, {0x58, 23}, {0x59, 0, 200}, {0x5a, 0, 0, 1, 0}, {0x5b, 0, 0, 0, 0, 0, 0, 0, 1, 0},
		{0x5f, 0xff}, {0x60}, {},
	} {
		if _, _, ok := cutBytes(append(long, make([]byte, 300)...)[:min(len(long)*200, len(long)+300)]); ok {
			t.Errorf("cutBytes accepted the invalid header %x", long)
		}
	}
}

// FuzzEnvelope checks that the hand-written envelope parser accepts exactly what the strict CBOR decoder accepts,
// with the same result.
func FuzzEnvelope(f *testing.F) {
	for _, raw := range allKinds(f) {
		f.Add([]byte(raw))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		typ := Entry{}.Type()
		e, key, ok := openEnvelope(b, typ)
		want, wantKey, err := decodeEnvelope(b, typ)
		if ok != (err == nil && len(wantKey) == 32) {
			t.Fatalf("openEnvelope ok = %v, but decodeEnvelope error = %v", ok, err)
		}
		if !ok {
			return
		}
		if !bytes.Equal(key, wantKey) || !bytes.Equal(e.Payload, want.Payload) ||
			!bytes.Equal(e.Protected, want.Protected) || !bytes.Equal(e.Signature, want.Signature) {
			t.Fatalf("openEnvelope = %x, decodeEnvelope = %x", e, want)
		}
		if !bytes.Equal(e.raw(), b) {
			t.Fatalf("re-encoded envelope differs from the input: %x", e.raw())
		}
		long, err := Encode([]any{"Signature1", e.Protected, []byte{}, e.Payload})
		if err != nil || !bytes.Equal(e.message(), long) {
			t.Fatalf("message = %x, want %x, %v", e.message(), long, err)
		}
	})
}

// FuzzOpenLeaf compares OpenLeaf with the strict decoder. OpenLeaf additionally rejects a nil entry and a negative
// time, which no log contains.
func FuzzOpenLeaf(f *testing.F) {
	for _, l := range []Leaf{
		{}, {1, Raw{}}, {23, Raw{1}}, {1 << 40, make(Raw, 300)}, {-1, Raw{1}}, {math.MaxInt64, make(Raw, 1<<16)},
	} {
		b, err := Encode(l)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		f.Add(append(b, 0))
	}
	f.Add([]byte{0xa2, 1, 0x18, 1, 2, 0x40})
	f.Fuzz(func(t *testing.T, b []byte) {
		var want Leaf
		decoded := Decode(b, &want)
		got, err := OpenLeaf(b)
		if (err == nil) != (decoded == nil && want.Time >= 0 && want.Entry != nil) {
			t.Fatalf("OpenLeaf = %v, Decode = %v, %+v", err, decoded, want)
		}
		if err == nil && (got.Time != want.Time || !bytes.Equal(got.Entry, want.Entry)) {
			t.Fatalf("OpenLeaf = %+v, Decode = %+v", got, want)
		}
	})
}
