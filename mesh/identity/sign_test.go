package identity

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"testing"
)

// TestSignaturesMatchStandardLibrary checks that signatures equal those of crypto/ed25519 byte for byte, and that
// pre-hashed messages are rejected.
func TestSignaturesMatchStandardLibrary(t *testing.T) {
	for n := range 200 {
		k, err := New()
		if err != nil {
			t.Fatal(err)
		}
		msg := make([]byte, n)
		rand.Read(msg)
		got, err := k.Sign(rand.Reader, msg, crypto.Hash(0))
		want, _ := k.priv.Sign(rand.Reader, msg, crypto.Hash(0))
		if err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%d bytes: signature %x, %v; want %x", n, got, err, want)
		}
		if _, err := k.Sign(rand.Reader, msg, crypto.SHA256); err == nil {
			t.Fatalf("%d bytes: Sign accepted a pre-hashed message", n)
		}
	}
}
