package tree

import (
	"bytes"
	"fmt"

	"golang.org/x/mod/sumdb/note"

	"idlemesh/ledger/record"
)

// Forks compares two signed tree heads of the same size with different roots and returns evidence against each keeper
// that signed both. It returns ErrHead if the heads do not conflict or no keeper signed both.
func Forks(a, b string, mesh record.Signed[record.Mesh]) ([]record.Evidence, error) {
	first, err := parseHead(a, Origin(mesh.Ref()))
	if err != nil {
		return nil, err
	}
	second, err := parseHead(b, Origin(mesh.Ref()))
	if err != nil {
		return nil, err
	}
	if first.Size != second.Size || first.Root == second.Root {
		return nil, fmt.Errorf("%w: a fork needs two tree heads of equal size with different roots; "+
			"got sizes %d and %d, roots %v and %v",
			ErrHead, first.Size, second.Size, first.Root, second.Root)
	}
	if bytes.Compare(first.Root[:], second.Root[:]) > 0 {
		first, second = second, first
	}
	var out []record.Evidence
	for _, k := range mesh.Value.AllKeepers() {
		one, ok := signedBy(first, mesh, k.Key)
		two, both := signedBy(second, mesh, k.Key)
		if ok && both {
			out = append(out, record.Evidence{Keeper: k.Key, Mesh: mesh.Ref(), Size: first.Size, A: one, B: two})
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%w: no keeper of the mesh has signed both tree heads", ErrHead)
	}
	return out, nil
}

// signedBy returns the given keeper's signature of h, if it is present and valid.
func signedBy(h Head, mesh record.Signed[record.Mesh], key record.PublicKey) (s record.HeadSign, ok bool) {
	k := recordingVerifier{keeperVerifier: keeperVerifier{Origin(mesh.Ref()), key}}
	if _, err := note.Open([]byte(h.Note), note.VerifierList(&k)); err != nil || k.sig == nil {
		return s, false
	}
	return record.HeadSign{Root: h.Root, Sign: k.sig}, true
}

// A recordingVerifier is a keeperVerifier that saves the signature it verified.
type recordingVerifier struct {
	keeperVerifier
	sig []byte
}

func (c *recordingVerifier) Verify(msg, sig []byte) bool {
	ok := c.keeperVerifier.Verify(msg, sig)
	if ok {
		c.sig = bytes.Clone(sig)
	}
	return ok
}
