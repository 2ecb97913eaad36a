package tree_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"testing"

	"github.com/veraison/go-cose"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// singleKeeperMesh returns a mesh whose only keeper has key 1.
func singleKeeperMesh(name string) record.Signed[record.Mesh] {
	return must(record.Sign(newKey(1), record.Mesh{Name: name, Quorum: 1,
		Keepers: []record.Member{{Key: record.PublicKey(newKey(1).Public().(ed25519.PublicKey))}}}))
}

func TestReceipt(t *testing.T) {
	m, l := singleKeeperMesh("a"), newLog(20)
	for size := 1; size <= 20; size++ {
		head := l.head(m, size, 1)
		for index := range size {
			b := must(tree.SignReceipt(newKey(1), m, l.proof(head, index)))
			got, err := tree.CheckReceipt(b, m)
			if err != nil || got.Index != uint64(index) || got.Head.Root != head.Root ||
				got.Head.Size != uint64(size) || got.Entry.Value.Seq != uint64(index) {
				t.Fatalf("%d of %d: %+v, %v", index, size, got, err)
			}
			verifyWithGoCOSE(t, b, head.Root)
			verifyManually(t, b, head.Root)
		}
	}
}

// verifyWithGoCOSE checks the receipt's signature over root with the independent go-cose library.
func verifyWithGoCOSE(t *testing.T, b []byte, root record.Ref) {
	t.Helper()
	var msg cose.Sign1Message
	if err := msg.UnmarshalCBOR(b); err != nil {
		t.Fatal(err)
	}
	if msg.Payload != nil {
		t.Fatal("the payload is not detached")
	}
	if vds, ok := msg.Headers.Protected[int64(395)]; !ok || vds != int64(1) {
		t.Fatalf("vds %v", vds)
	}
	msg.Payload = root[:]
	if err := msg.Verify(nil, ed25519Verifier(newKey(1).Public().(ed25519.PublicKey))); err != nil {
		t.Fatal(err)
	}
}

// An ed25519Verifier is a cose.Verifier for algorithm -19 (Ed25519), which go-cose does not support yet.
type ed25519Verifier ed25519.PublicKey

func (ed25519Verifier) Algorithm() cose.Algorithm { return -19 }

func (v ed25519Verifier) Verify(content, sig []byte) error {
	if !ed25519.Verify(ed25519.PublicKey(v), content, sig) {
		return cose.ErrVerification
	}
	return nil
}

// A reader parses just enough CBOR for a receipt, independently of the encoder under test.
type reader struct{ b []byte }

func (r *reader) head() (major byte, n int) {
	major, n = r.b[0]>>5, int(r.b[0]&31)
	r.b = r.b[1:]
	for size := map[int]int{24: 1, 25: 2, 26: 4}[n]; size > 0; size-- {
		if n >= 24 && n <= 26 {
			n = 0
		}
		n, r.b = n<<8|int(r.b[0]), r.b[1:]
	}
	return major, n
}

func (r *reader) bytes() []byte {
	_, n := r.head()
	out := r.b[:n]
	r.b = r.b[n:]
	return out
}

// verifyManually extracts the leaf and path from a receipt, computes the root as in RFC 9162, and checks the
// signature.
func verifyManually(t *testing.T, b []byte, root record.Ref) {
	t.Helper()
	r := &reader{b}
	if tag, n := r.head(); tag != 6 || n != 18 {
		t.Fatalf("tag %d %d", tag, n)
	}
	r.head() // skip the header of a CBOR array of 4
	protected := r.bytes()
	r.head() // skip the header of a CBOR map of 2
	r.head() // label 396: proofs
	r.head() // skip the header of a CBOR map of 1
	r.head() // label -1: inclusion proofs
	r.head() // skip the header of a CBOR array of 1
	p := &reader{r.bytes()}
	// This is the CBOR encoding of label -65537, which holds the leaf.
	if major, n := r.head(); major != 1 || n != 65536 {
		t.Fatalf("label %d %d", major, n)
	}
	leaf := r.bytes()
	if nothing, n := r.head(); nothing != 7 || n != 22 {
		t.Fatal("the payload is not null")
	}
	sig := r.bytes()
	p.head() // skip the header of a CBOR array of 3
	_, size := p.head()
	_, at := p.head()
	_, steps := p.head()
	h, last := sha256.Sum256(append([]byte{0}, leaf...)), size-1
	for range steps {
		sibling := p.bytes()
		if at%2 == 1 || at == last {
			h = sha256.Sum256(append(append([]byte{1}, sibling...), h[:]...))
			for at%2 == 0 && at != 0 {
				at, last = at/2, last/2
			}
		} else {
			h = sha256.Sum256(append(append([]byte{1}, h[:]...), sibling...))
		}
		at, last = at/2, last/2
	}
	if last != 0 || h != root {
		t.Fatalf("computed root %x, want %x", h, root)
	}
	msg := append(append([]byte{0x84, 0x6a}, "Signature1"...), 0x58, byte(len(protected)))
	msg = append(append(append(msg, protected...), 0x40, 0x58, 32), h[:]...)
	if !ed25519.Verify(newKey(1).Public().(ed25519.PublicKey), msg, sig) {
		t.Fatal("the signature does not verify")
	}
}

func TestReceiptRefused(t *testing.T) {
	m, l := singleKeeperMesh("a"), newLog(9)
	good := must(tree.SignReceipt(newKey(1), m, l.proof(l.head(m, 9, 1), 4)))
	for at := range good {
		bad := bytes.Clone(good)
		bad[at] ^= 1
		if _, err := tree.CheckReceipt(bad, m); !errors.Is(err, tree.ErrHead) && !errors.Is(err, tree.ErrProof) {
			t.Fatalf("byte %d changed: %v", at, err)
		}
	}
	for name, tc := range map[string]struct {
		receipt []byte
		mesh    record.Signed[record.Mesh]
	}{
		"another mesh":             {good, singleKeeperMesh("b")},
		"a quorum of two":          {good, mesh("a")},
		"signed by an unknown key": {must(tree.SignReceipt(newKey(9), m, l.proof(l.head(m, 9, 9), 4))), m},
		"a proof":                  {must(l.proof(l.head(m, 9, 1), 4).MarshalText()), m},
		"cut":                      {good[:len(good)-1], m},
		"longer":                   {append(bytes.Clone(good), 0), m},
		"empty":                    {nil, m},
	} {
		if _, err := tree.CheckReceipt(tc.receipt, tc.mesh); err == nil {
			t.Errorf("%s: CheckReceipt succeeded, want an error", name)
		}
	}
}

func FuzzReceipt(f *testing.F) {
	m, l := singleKeeperMesh("a"), newLog(9)
	f.Add(must(tree.SignReceipt(newKey(1), m, l.proof(l.head(m, 9, 1), 4))))
	f.Add(must(tree.SignReceipt(newKey(1), m, l.proof(l.head(m, 1, 1), 0))))
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := tree.CheckReceipt(b, m); err == nil && got.Entry.Value.Seq != got.Index {
			t.Fatalf("CheckReceipt accepted an entry that is not in the log: %+v", got)
		}
	})
}
