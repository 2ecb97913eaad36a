package tree_test

import (
	"crypto/ed25519"
	"errors"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

func TestPromise(t *testing.T) {
	keeper, stranger := newKey(1), newKey(2)
	sign := func(by ed25519.PrivateKey, v record.Entry) record.Signed[record.Entry] {
		return must(record.Sign(by, v))
	}
	mesh := must(record.Sign(keeper, record.Mesh{
		Name: "m", Keepers: []record.Member{{Key: record.PublicKey(keeper.Public().(ed25519.PublicKey))}}, Quorum: 1,
	}))
	mine := sign(stranger, record.Entry{
		V: 1, Kind: record.TypeTransfer, Seq: 1, Idem: record.Ref{1}, Transfer: &record.Transfer{Amount: 1},
	})
	other := sign(stranger, record.Entry{
		V: 1, Kind: record.TypeTransfer, Seq: 1, Idem: record.Ref{2}, Transfer: &record.Transfer{Amount: 2},
	})
	p := tree.Promise{
		Mesh: mesh.Ref(), Entries: []tree.Promised{{Entry: mine.Ref(), Index: 4}}, Size: 6, Deadline: 1000,
	}

	short := p
	short.Size = 4
	far := p
	far.Mesh = record.Ref{1}
	for name, tc := range map[string]struct {
		by   ed25519.PrivateKey
		p    tree.Promise
		good bool
	}{
		"signed by a keeper":             {keeper, p, true},
		"signed by an unknown key":       {stranger, p, false},
		"of another mesh":                {keeper, far, false},
		"index beyond the promised size": {keeper, short, false},
	} {
		s := must(record.Sign(tc.by, tc.p))
		if _, err := tree.OpenPromise(s.Raw(), mesh); (err == nil) != tc.good ||
			err != nil && !errors.Is(err, tree.ErrPromise) {
			t.Errorf("%s: %v", name, err)
		}
		bad := append(record.Raw(nil), s.Raw()...)
		bad[len(bad)-1] ^= 1
		if _, err := tree.OpenPromise(bad, mesh); !errors.Is(err, tree.ErrPromise) {
			t.Errorf("%s, changed: %v", name, err)
		}
	}
	for name, tc := range map[string]struct {
		proven tree.Proven
		kept   bool
	}{
		"promised entry at its index":       {tree.Proven{Index: 4, Entry: mine, Head: tree.Head{Size: 6}}, true},
		"other entry at the promised index": {tree.Proven{Index: 4, Entry: other, Head: tree.Head{Size: 9}}, false},
		"other entry at another index":      {tree.Proven{Index: 5, Entry: other, Head: tree.Head{Size: 9}}, true},
		"other entry in a shorter log": {
			tree.Proven{Index: 4, Entry: other, Head: tree.Head{Size: 5}, Time: 900}, true,
		},
		"log too short after the deadline": {
			tree.Proven{Index: 3, Entry: other, Head: tree.Head{Size: 5}, Time: 1001}, false,
		},
		"log too short at the deadline": {
			tree.Proven{Index: 3, Entry: other, Head: tree.Head{Size: 5}, Time: 1000}, true,
		},
	} {
		if err := p.Breach(tc.proven); (err == nil) != tc.kept || err != nil && !errors.Is(err, tree.ErrBreach) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
