package tree_test

import (
	"crypto/ed25519"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// TestCosign checks that only witnesses listed in the mesh file are counted, and that cosignatures do not invalidate
// the keepers' signatures.
func TestCosign(t *testing.T) {
	keeper, one, other := newKey(1), newKey(2), newKey(3)
	member := func(k ed25519.PrivateKey) record.Member {
		return record.Member{Key: record.PublicKey(k.Public().(ed25519.PublicKey))}
	}
	mesh, err := record.Sign(keeper, record.Mesh{
		Keepers: []record.Member{member(keeper)}, Quorum: 1, Witnesses: []record.Member{member(one)},
	})
	if err != nil {
		t.Fatal(err)
	}
	head, err := tree.Sign(keeper, mesh.Ref(), 7, record.Ref{7})
	if err != nil {
		t.Fatal(err)
	}
	cosign := func(k ed25519.PrivateKey, h tree.Head) tree.Head {
		t.Helper()
		h, err := tree.Cosign(k, h, time.Unix(1679315147, 0))
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	good := cosign(one, head)
	for name, tc := range map[string]struct {
		note string
		want int
	}{
		"none":                    {head.Note, 0},
		"one":                     {good.Note, 1},
		"twice":                   {cosign(one, good).Note, 1},
		"witness and unknown key": {cosign(other, good).Note, 1},
		"unknown key":             {cosign(other, head).Note, 0},
		"altered head":            {strings.Replace(good.Note, "\n7\n", "\n8\n", 1), 0},
		"cosigned by the keeper":  {cosign(keeper, head).Note, 0},
	} {
		if got := tree.Witnesses(tree.Head{Note: tc.note}, mesh.Value); len(got) != tc.want {
			t.Errorf("%s: %d witnesses, want %d", name, len(got), tc.want)
		}
	}
	if h, err := tree.Gather(mesh, head.Note, cosign(other, good).Note, cosign(one, good).Note); err != nil ||
		h != good {
		t.Errorf("gathered %+v, %v; want %+v", h, err, good)
	}
	if h, err := tree.Gather(mesh, good.Note, must(tree.Sign(keeper, mesh.Ref(), 8, record.Ref{7})).Note); err == nil {
		t.Errorf("Gather merged two different heads: %+v", h)
	}
	if h, err := tree.Open(cosign(other, good).Note, mesh); err != nil || h.Size != 7 {
		t.Errorf("Open rejected a cosigned head: %v", err)
	}
	if _, err := tree.Cosign(one, tree.Head{Size: 7}, time.Now()); err == nil {
		t.Error("Cosign accepted an unsigned head")
	}
}
