package localnode

import (
	"bytes"
	"crypto/ed25519"
	"testing"

	"idlemesh/ledger/record"
)

func TestKeysHavePrimeOrderAndMostIDsDoNot(t *testing.T) {
	missed := 0
	for i := range 256 {
		private := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(i)}, ed25519.SeedSize))
		key := record.PublicKey(private.Public().(ed25519.PublicKey))
		if !hasPrimeOrder(key) {
			t.Errorf("the key %v is rejected", key)
		}
		if hasPrimeOrder(record.PublicKey(key.ID())) {
			missed++
		}
	}
	if missed > 24 {
		t.Errorf("%d of 256 IDs pass as keys, want about 16", missed)
	}
}
