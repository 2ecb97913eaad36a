package keeper

import (
	"context"
	"crypto/ed25519"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// A pair is a fake quorum of two keepers. The second keeper is dishonest: it signs any tree root.
type pair struct {
	soloQuorum
	other ed25519.PrivateKey
	mesh  record.Ref
}

func (p pair) HeadAt(ctx context.Context, size uint64) (tree.Head, error) {
	own, err := p.soloQuorum.HeadAt(ctx, size)
	if err != nil {
		return own, err
	}
	too, err := tree.Sign(p.other, p.mesh, size, own.Root)
	if err != nil {
		return own, err
	}
	return tree.Join(own, too)
}

// A keeper accepts a cosignature only if it comes from one of the mesh's witnesses and matches the keeper's own log.
// If a witness presents the head of a forked log, the keeper reports the peer that signed both forks.
func TestCosign(t *testing.T) {
	var keys []ed25519.PrivateKey
	var members []record.Member
	for range 4 {
		pub, key, err := ed25519.GenerateKey(nil)
		if err != nil {
			t.Fatal(err)
		}
		keys, members = append(keys, key), append(members, record.Member{Key: record.PublicKey(pub)})
	}
	me, liar, witness, stranger := keys[0], keys[1], keys[2], keys[3]
	mesh, err := record.Sign(me, record.Mesh{
		Name: "m", Keepers: members[:2], Witnesses: members[2:3], Quorum: 1, Mint: members[0].Key,
		Params: record.DefaultParams(),
	})
	if err != nil {
		t.Fatal(err)
	}
	l, err := ledger.Open("l", mesh, me, ledger.Config{FS: vfs.NewMem(), MinFree: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	id := members[0].Key.ID()
	k := New(l, Config{ID: id, Key: me, Mesh: mesh, Quorum: pair{soloQuorum{l, id}, liar, mesh.Ref()}})
	first, err := record.Sign(me, record.Entry{
		V: 1, Kind: record.TypeDeposit, Idem: record.Ref{1}, Deposit: &record.Deposit{To: id, Amount: 1, External: "x"},
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := k.append(t.Context(), wire.Caller{},
		wire.AppendRequest{Entries: []record.Raw{first.Raw()}}); err != nil {
		t.Fatal(err)
	}
	show := func(signer, by ed25519.PrivateKey, size uint64, root record.Ref) error {
		t.Helper()
		head, err := tree.Sign(signer, mesh.Ref(), size, root)
		if err == nil {
			head, err = tree.Cosign(by, head, time.Now())
		}
		if err != nil {
			t.Fatal(err)
		}
		_, err = k.cosign(t.Context(), wire.Caller{}, wire.CosignRequest{Note: head.Note})
		return err
	}
	root := l.Head().Root
	for name, tc := range map[string]struct {
		err  error
		code wire.Code
	}{
		"cosigned by a non-witness":   {show(me, stranger, 1, root), wire.Denied},
		"head not signed by a keeper": {show(stranger, witness, 1, root), wire.Unverified},
		"size beyond the log":         {show(me, witness, 9, root), wire.NotFound},
		"conflicting log":             {show(liar, witness, 1, record.Ref{1}), wire.Invalid},
		"conflicting log, repeated":   {show(liar, witness, 1, record.Ref{1}), wire.Invalid},
	} {
		if !wire.Is(tc.err, tc.code) {
			t.Errorf("%s: %v", name, tc.err)
		}
	}
	if err := show(me, witness, 1, root); err != nil {
		t.Error(err)
	}
	p, err := k.proof(t.Context(), 0)
	if err != nil || len(tree.Witnesses(p.Head, mesh.Value)) != 1 {
		t.Errorf("the proof has no witness: %v", err)
	}
	var convicted []record.PublicKey
	for row, err := range l.Query(t.Context(), ledger.Query{Kind: record.TypeEvidence}) {
		if err != nil {
			t.Fatal(err)
		}
		e, err := record.Open[record.Entry](row.Entry)
		if err != nil {
			t.Fatal(err)
		}
		convicted = append(convicted, e.Value.Evidence.Keeper)
	}
	if len(convicted) != 1 || convicted[0] != members[1].Key {
		t.Errorf("convicted %v, want the liar once", convicted)
	}
}
