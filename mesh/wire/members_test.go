package wire

import (
	"crypto/ed25519"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A soloMesh makes membership chains for a mesh of one keeper.
type soloMesh struct {
	t    *testing.T
	key  ed25519.PrivateKey
	file record.Signed[record.Mesh]
}

func newSoloMesh(t *testing.T) soloMesh {
	s := soloMesh{t: t, key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	me := []record.Member{{Key: record.PublicKey(s.key.Public().(ed25519.PublicKey))}}
	var err error
	s.file, err = record.Sign(s.key, record.Mesh{Keepers: me, Quorum: 1, Mint: me[0].Key, Gateways: me})
	s.check(err)
	return s
}

func (s soloMesh) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// chain returns the chain of a log of one or two entries, which move the gateway to the given regions.
func (s soloMesh) chain(regions ...string) []byte {
	var proofs []tree.Proof
	for i, region := range regions {
		c := s.file.Value.NextMembership()
		c.N, c.Gateways[0].Region = uint32(i+1), region
		e := record.Entry{V: 1, Kind: record.TypeMembership, Membership: &c}
		matter, errMatter := record.Matter(s.file.Value, e)
		approval, errApproval := record.Sign(s.key, record.Approval{Matter: matter})
		e.Approvals = append(e.Approvals, approval)
		signed, errEntry := record.Sign(s.key, e)
		leaf, errLeaf := record.Encode(record.Leaf{Entry: signed.Raw()})
		s.check(errors.Join(errMatter, errApproval, errEntry, errLeaf))
		proofs = append(proofs, tree.Proof{Index: uint64(i), Leaf: leaf})
	}
	root := tlog.RecordHash(proofs[0].Leaf)
	if len(proofs) == 2 {
		second := tlog.RecordHash(proofs[1].Leaf)
		proofs[0].Path, proofs[1].Path = []record.Ref{record.Ref(second)}, []record.Ref{record.Ref(root)}
		root = tlog.NodeHash(root, second)
	}
	head, err := tree.Sign(s.key, s.file.Ref(), uint64(len(proofs)), record.Ref(root))
	for i := range proofs {
		proofs[i].Head = head
	}
	chain, errChain := tree.EncodeChain(proofs)
	s.check(errors.Join(err, errChain))
	return chain
}

func TestViewOnlyMovesForward(t *testing.T) {
	s, path := newSoloMesh(t), filepath.Join(t.TempDir(), "mesh.members")
	v, err := NewView(s.file, path, func(record.Mesh) {})
	s.check(err)
	picker := &Picker{View: v}
	for _, step := range []struct {
		name, region string
		chain        []byte
		changes      bool
		err          error
	}{
		{"first change", "eu", s.chain("eu"), true, nil},
		{"the same change", "eu", s.chain("eu"), false, nil},
		{"a longer fork", "eu", s.chain("us", "asia"), false, tree.ErrChain},
		{"second change", "asia", s.chain("eu", "asia"), true, nil},
		{"an outdated chain", "asia", s.chain("eu"), false, nil},
		{"garbage", "asia", []byte("garbage"), false, tree.ErrChain},
	} {
		signal, changed := MembersChanged(picker), false
		err := v.Accept(step.chain)
		select {
		case <-signal:
			changed = true
		default:
		}
		stored, errStored := NewView(s.file, path, nil)
		s.check(errStored)
		live, saved := Current(picker, s.file.Value).Region(s.file.By()), stored.Mesh().Value.Region(s.file.By())
		if !errors.Is(err, step.err) || changed != step.changes || live != step.region || saved != step.region {
			t.Errorf("%s: error %v, changed %v, region %q, stored region %q", step.name, err, changed, live, saved)
		}
	}
	s.check(os.WriteFile(path, []byte("garbage"), 0o600))
	if _, err := NewView(s.file, path, nil); !errors.Is(err, tree.ErrChain) {
		t.Errorf("a damaged file gives %v", err)
	}
}
