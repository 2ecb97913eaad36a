package tree

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
)

// A memberChain proves a mesh's membership changes to anyone who has the mesh file. The approvals in each entry show
// that the previous keepers agreed to it. The tree head, which the last keepers signed, shows that the entries were
// committed and at which log sizes they took effect.
type memberChain struct {
	Changes []chainLink `cbor:"1,keyasint"`
	Head    string      `cbor:"2,keyasint"`
}

// A chainLink is the inclusion proof of one record.Membership entry under the chain's tree head.
type chainLink struct {
	Index uint64       `cbor:"1,keyasint"`
	Leaf  []byte       `cbor:"2,keyasint"`
	Path  []record.Ref `cbor:"3,keyasint,omitempty"`
}

// MaxChain is the maximum size of an encoded membership chain in bytes. It fits in one RPC reply.
const MaxChain = 3 << 20

// ErrChain is returned for a membership chain that is malformed or does not follow from the mesh file.
var ErrChain = errors.New("membership chain does not verify")

// EncodeChain returns the membership chain that consists of the given proofs. They must prove all of a log's
// membership changes, in order and under the same tree head.
func EncodeChain(proofs []Proof) ([]byte, error) {
	var c memberChain
	for _, p := range proofs {
		c.Changes, c.Head = append(c.Changes, chainLink{Index: p.Index, Leaf: p.Leaf, Path: p.Path}), p.Head.Note
	}
	return record.Encode(c)
}

// OpenChain verifies a membership chain using only the mesh file, and returns the mesh with the chain's changes
// applied. The other functions of this package then check each tree head against the keepers in force at its size.
// A valid chain may be outdated, because it cannot prove that no later change exists.
func OpenChain(b []byte, mesh record.Signed[record.Mesh]) (record.Signed[record.Mesh], error) {
	after, err := openChain(b, mesh)
	if errors.Is(err, record.ErrNewer) {
		return mesh, fmt.Errorf("membership chain: %w", record.ErrNewer)
	}
	if err != nil {
		return mesh, fmt.Errorf("%w: %w", ErrChain, err)
	}
	return after, nil
}

func openChain(b []byte, mesh record.Signed[record.Mesh]) (record.Signed[record.Mesh], error) {
	var c memberChain
	if len(b) > MaxChain {
		return mesh, fmt.Errorf("it has %d bytes, limit is %d", len(b), MaxChain)
	}
	if err := record.Decode(b, &c); err != nil {
		return mesh, err
	}
	head, err := parseHead(c.Head, Origin(mesh.Ref()))
	if err != nil {
		return mesh, err
	}
	mesh.Value = mesh.Value.File()
	for i, link := range c.Changes {
		if i > 0 && link.Index <= c.Changes[i-1].Index {
			return mesh, fmt.Errorf("entry %d is out of order", link.Index)
		}
		x, err := CheckUnder(Proof{Index: link.Index, Leaf: link.Leaf, Path: link.Path}, head)
		if err == nil {
			err = mesh.Value.CheckMembership(x.Entry.Value)
		}
		if err != nil {
			return mesh, fmt.Errorf("entry %d: %w", link.Index, err)
		}
		mesh.Value = mesh.Value.WithMembers(*x.Entry.Value.Membership, link.Index)
	}
	_, err = Open(c.Head, mesh)
	return mesh, err
}

// A Link is the place of a membership change in its log.
type Link struct {
	Leaf   record.Ref // the hash of the change's leaf
	Before Head       // the unsigned head of the entries that precede it
}

// Links returns the places of the changes in a chain that OpenChain has verified.
func Links(chain []byte) (links []Link, _ error) {
	var c memberChain
	if err := record.Decode(chain, &c); err != nil {
		return nil, err
	}
	head, err := parseHead(c.Head, "")
	if err != nil {
		return nil, err
	}
	for _, x := range c.Changes {
		before := Head{Size: x.Index, Root: leftSiblings(x, head.Size).Root()}
		links = append(links, Link{record.Ref(tlog.RecordHash(x.Leaf)), before})
	}
	return links, nil
}

// leftSiblings returns the hashes of an inclusion proof that lie to the left of its leaf, which cover all earlier
// leaves. It walks the path as section 2.1.3.2 of RFC 9162 does.
func leftSiblings(x chainLink, size uint64) (left CompactRange) {
	node, last := x.Index, size-1
	for _, sibling := range x.Path {
		for node == last && node&1 == 0 && node > 0 { // The last node of a level may have no sibling there.
			node, last = node>>1, last>>1
		}
		if node&1 == 1 {
			left = append(left, tlog.Hash(sibling))
		}
		node, last = node>>1, last>>1
	}
	slices.Reverse(left)
	return left
}
