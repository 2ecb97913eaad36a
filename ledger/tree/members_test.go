package tree_test

import (
	"crypto/ed25519"
	"errors"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// replaceKeepers appends a change to the given keepers, approved by the keys in by, and returns the mesh after it.
func (l *log) replaceKeepers(m record.Mesh, keepers []byte, by ...byte) record.Mesh {
	c := m.NextMembership()
	c.Keepers, c.Mint, c.Gateways = nil, record.PublicKey{1}, []record.Gateway{{Key: record.PublicKey{2}}}
	for _, k := range keepers {
		c.Keepers = append(c.Keepers, record.Member{Key: record.PublicKey(newKey(k).Public().(ed25519.PublicKey))})
	}
	e := record.Entry{V: 1, Kind: record.TypeMembership, Membership: &c}
	approval := record.Approval{Matter: must(record.Matter(m, e))}
	for _, k := range by {
		e.Approvals = append(e.Approvals, must(record.Sign(newKey(k), approval)))
	}
	leaf, index := must(record.Encode(record.Leaf{Entry: must(record.Sign(newKey(9), e)).Raw()})), len(l.leaves)
	l.leaves, l.hashes = append(l.leaves, leaf), append(l.hashes, must(tlog.StoredHashes(int64(index), leaf, l))...)
	return m.WithMembers(c, uint64(index))
}

func (l *log) chain(head tree.Head, indexes ...int) []byte {
	var proofs []tree.Proof
	for _, i := range indexes {
		p := tree.Proof{Index: uint64(i), Leaf: l.leaves[i], Head: head}
		for _, h := range must(tlog.ProveRecord(int64(head.Size), int64(i), l)) {
			p.Path = append(p.Path, record.Ref(h))
		}
		proofs = append(proofs, p)
	}
	return must(tree.EncodeChain(proofs))
}

// rotatedLog returns a log in which entry 3 replaces keepers 2 and 3 with 4 and 5, and entry 4 replaces 1 with 6.
func rotatedLog(file record.Mesh) *log {
	l := newLog(3)
	l.replaceKeepers(l.replaceKeepers(file, []byte{1, 4, 5}, 2, 3), []byte{4, 5, 6}, 1, 4)
	return l
}

func TestHeadNeedsKeepersInForce(t *testing.T) {
	file := mesh("m")
	l := rotatedLog(file.Value)
	m := must(tree.OpenChain(l.chain(l.head(file, 5, 5, 6), 3, 4), file))
	if m.Ref() != file.Ref() || m.Value.MemberChanges() != 2 || !m.Value.Extends(file.Value) {
		t.Fatalf("the chain gives mesh %v with %d changes", m.Ref(), m.Value.MemberChanges())
	}
	for name, tc := range map[string]struct {
		head  tree.Head
		valid bool
	}{
		"first keepers before the change": {l.head(file, 3, 2, 3), true},
		"first keepers after the change":  {l.head(file, 4, 2, 3), false},
		"one removed keeper in a quorum":  {l.head(file, 4, 1, 2), false},
		"second keepers in their term":    {l.head(file, 4, 1, 4), true},
		"second keepers after their term": {l.head(file, 5, 1, 4), false},
		"last keepers for an early size":  {l.head(file, 2, 5, 6), true},
		"keepers of different terms":      {l.head(file, 2, 2, 6), false},
	} {
		if _, err := tree.Open(tc.head.Note, m); (err == nil) != tc.valid {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestInvalidChainIsRejected(t *testing.T) {
	file := mesh("m")
	l, usurped, minority := rotatedLog(file.Value), newLog(3), newLog(3)
	usurped.replaceKeepers(file.Value, []byte{4, 5, 6}, 4, 5)
	minority.replaceKeepers(file.Value, []byte{1, 4, 5}, 1)
	head := l.head(file, 5, 5, 6)
	for name, chain := range map[string][]byte{
		"first change missing":       l.chain(head, 4),
		"last change missing":        l.chain(head, 3),
		"wrong order":                l.chain(head, 4, 3),
		"another entry type":         l.chain(head, 2, 3, 4),
		"head of removed keepers":    l.chain(l.head(file, 5, 2, 3), 3, 4),
		"head of another mesh":       l.chain(l.head(mesh("other"), 5, 5, 6), 3, 4),
		"head of another log":        l.chain(usurped.head(file, 4, 4, 5), 3),
		"approved by its own keeper": usurped.chain(usurped.head(file, 4, 4, 5), 3),
		"approved by a minority":     minority.chain(minority.head(file, 4, 4, 5), 3),
		"too large":                  make([]byte, tree.MaxChain+1),
		"empty":                      nil,
	} {
		if m, err := tree.OpenChain(chain, file); !errors.Is(err, tree.ErrChain) || m.Value.MemberChanges() != 0 {
			t.Errorf("%s: got %v and %d changes", name, err, m.Value.MemberChanges())
		}
	}
}

func FuzzOpenChain(f *testing.F) {
	file := mesh("m")
	l := rotatedLog(file.Value)
	chain := l.chain(l.head(file, 5, 5, 6), 3, 4)
	want := must(tree.OpenChain(chain, file))
	f.Add(chain)
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, _ := tree.OpenChain(b, file); !want.Value.Extends(m.Value) {
			t.Errorf("accepted a chain with other members: %+v", m.Value)
		}
	})
}
