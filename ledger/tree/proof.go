package tree

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
)

// A Proof is a Merkle inclusion proof for one log entry, relative to a signed tree head. Its text form is a C2SP
// tlog-proof with the leaf as extra data, so the file contains the entry itself. A parsed Proof must not be trusted
// until Check has verified it.
type Proof struct {
	Index uint64
	Leaf  []byte       // an encoded record.Leaf
	Path  []record.Ref // sibling hashes from the leaf up to the root
	Head  Head
}

// A Proven is the result of verifying a proof: a log entry and the tree head that includes it.
type Proven struct {
	Index uint64
	Time  record.Millis
	Entry record.Signed[record.Entry]
	Head  Head
}

const (
	proofMagic = "c2sp.org/tlog-proof@v1"
	maxProof   = 1 << 20 // maximum size of a proof in bytes
	maxPath    = 63      // maximum number of hashes, since log sizes are below 2^63
)

// MarshalText returns the tlog-proof.
func (p Proof) MarshalText() ([]byte, error) {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\nextra %s\nindex %d\n", proofMagic, base64.StdEncoding.EncodeToString(p.Leaf), p.Index)
	for _, h := range p.Path {
		fmt.Fprintf(&b, "%s\n", base64.StdEncoding.EncodeToString(h[:]))
	}
	fmt.Fprintf(&b, "\n%s", p.Head.Note)
	return []byte(b.String()), nil
}

// UnmarshalText parses a tlog-proof. It accepts only the exact form that MarshalText writes.
func (p *Proof) UnmarshalText(text []byte) error {
	if len(text) > maxProof {
		return fmt.Errorf("%w: proof is %d bytes, limit is %d", ErrProof, len(text), maxProof)
	}
	top, head, ok := strings.Cut(string(text), "\n\n")
	lines := strings.Split(top, "\n")
	if !ok || len(lines) < 3 || len(lines) > 3+maxPath || lines[0] != proofMagic {
		return fmt.Errorf("%w: not an Idlemesh tlog-proof: want %q, extra, index, hashes, an empty line and a tree head",
			ErrProof, proofMagic)
	}
	got, err := parseProof(lines[1:])
	if err != nil {
		return fmt.Errorf("%w: %w", ErrProof, err)
	}
	if got.Head, err = parseHead(head, ""); err != nil {
		return fmt.Errorf("%w: %w", ErrProof, err)
	}
	*p = got
	return nil
}

func parseProof(lines []string) (p Proof, err error) {
	extra, ok := strings.CutPrefix(lines[0], "extra ")
	if p.Leaf, err = base64.StdEncoding.DecodeString(extra); !ok || err != nil ||
		base64.StdEncoding.EncodeToString(p.Leaf) != extra {
		return p, fmt.Errorf("%.24q: want \"extra\" followed by the leaf in base64", lines[0])
	}
	index, ok := strings.CutPrefix(lines[1], "index ")
	if !ok {
		return p, fmt.Errorf("%.24q: want \"index\" followed by a decimal number", lines[1])
	}
	if p.Index, err = parseNumber(index); err != nil {
		return p, fmt.Errorf("index %w", err)
	}
	for _, line := range lines[2:] {
		h, err := parseHash(line)
		if err != nil {
			return p, fmt.Errorf("path %w", err)
		}
		p.Path = append(p.Path, h)
	}
	return p, nil
}

// Check verifies p using only the mesh file. It checks that a quorum of keepers signed the head, that the leaf is
// included under that head, and that the entry's signature is valid.
func Check(p Proof, mesh record.Signed[record.Mesh]) (Proven, error) {
	head, err := Open(p.Head.Note, mesh)
	if err != nil {
		return Proven{}, err
	}
	return CheckUnder(p, head)
}

// CheckUnder verifies p's leaf and path against the given head, but not the head's signatures.
func CheckUnder(p Proof, head Head) (Proven, error) {
	if p.Index >= head.Size {
		return Proven{}, fmt.Errorf("%w: index %d is out of range for log size %d", ErrProof, p.Index, head.Size)
	}
	err := tlog.CheckRecord(hashes(p.Path), int64(head.Size), tlog.Hash(head.Root), int64(p.Index),
		tlog.RecordHash(p.Leaf))
	if err != nil {
		return Proven{}, fmt.Errorf("%w: the inclusion proof does not produce the tree head's root hash", ErrProof)
	}
	return openLeaf(p.Index, p.Leaf, head)
}

// openLeaf decodes a leaf whose inclusion has been proved and verifies its entry.
func openLeaf(index uint64, raw []byte, head Head) (Proven, error) {
	var leaf record.Leaf
	if err := record.Decode(raw, &leaf); err != nil {
		return Proven{}, fmt.Errorf("%w: leaf: %w", ErrProof, err)
	}
	entry, err := record.OpenEntry(leaf.Entry)
	if errors.Is(err, record.ErrNewer) {
		return Proven{}, fmt.Errorf("entry %d: %w", index, record.ErrNewer)
	}
	if err != nil {
		return Proven{}, fmt.Errorf("%w: entry: %w", ErrProof, err)
	}
	return Proven{Index: index, Time: leaf.Time, Entry: entry, Head: head}, nil
}

// CheckConsistency verifies that the log under the older head is a prefix of the log under the newer head. It does
// not check the heads' signatures; use Open for that.
func CheckConsistency(older, newer Head, path []record.Ref) error {
	if older.Size == 0 && len(path) == 0 || older.Size == newer.Size && older.Root == newer.Root && len(path) == 0 {
		return nil
	}
	if older.Size >= newer.Size || older.Size == 0 || len(path) > maxPath {
		return fmt.Errorf("%w: invalid consistency proof from size %d to %d", ErrProof, older.Size, newer.Size)
	}
	err := tlog.CheckTree(hashes(path), int64(newer.Size), tlog.Hash(newer.Root), int64(older.Size),
		tlog.Hash(older.Root))
	if err != nil {
		return fmt.Errorf("%w: the log of size %d is not a prefix of the log of size %d",
			ErrProof, older.Size, newer.Size)
	}
	return nil
}

func hashes(refs []record.Ref) []tlog.Hash {
	out := make([]tlog.Hash, len(refs))
	for i, r := range refs {
		out[i] = tlog.Hash(r)
	}
	return out
}
