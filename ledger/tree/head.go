// Package tree implements the Merkle log's tree heads, keeper signatures, and inclusion and consistency proofs, in
// the C2SP text formats.
//
// The tree is that of RFC 6962 over SHA-256, and each leaf is an encoded record.Leaf. The package does not depend on
// Pebble or a disk, so clients and offline auditors check proofs with the same code that creates them. Its functions
// keep no state and are safe for concurrent use.
package tree

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"

	"idlemesh/ledger/record"
)

// A Head is a tree head: the size and root hash of the log at one moment. C2SP calls this a checkpoint, but in this
// project that word refers to a job's saved state.
type Head struct {
	Size uint64
	Root record.Ref
	// Note is the signed form, a C2SP tlog-checkpoint: lines for origin, size and root, then one signature line per
	// keeper. It is empty if the head is unsigned.
	Note string
}

var (
	// ErrHead is returned for a tree head that is malformed, belongs to another mesh, or is not signed by a quorum of
	// keepers.
	ErrHead = errors.New("tree head does not verify")
	// ErrProof is returned for a proof that is malformed or whose hashes do not match its tree head.
	ErrProof = errors.New("proof does not verify")
)

// maxNote limits the size of a signed head in bytes. It allows for 255 keeper signatures and some witness
// cosignatures.
const maxNote = 64 << 10

// Origin returns the string that identifies a mesh's log in the first line of each signed tree head. All keepers also
// use this string as their signer name, so their signatures are distinguished only by key.
func Origin(mesh record.Ref) string { return "idlemesh/" + mesh.String() }

// Sign returns the tree head for size and root, signed by one keeper.
func Sign(key crypto.Signer, mesh record.Ref, size uint64, root record.Ref) (Head, error) {
	pub, ok := key.Public().(ed25519.PublicKey)
	if !ok {
		return Head{}, fmt.Errorf("sign tree head: want an Ed25519 key, have %T", key.Public())
	}
	text := string(record.HeadText(mesh, size, root))
	msg, err := note.Sign(&note.Note{Text: text}, signer{keeperVerifier{Origin(mesh), record.PublicKey(pub)}, key})
	if err != nil {
		return Head{}, fmt.Errorf("sign tree head: %w", err)
	}
	return Head{Size: size, Root: root, Note: string(msg)}, nil
}

// Join merges the signatures of several copies of the same tree head. It fails if the heads differ.
func Join(heads ...Head) (Head, error) {
	if len(heads) == 0 {
		return Head{}, fmt.Errorf("%w: no tree heads were given", ErrHead)
	}
	all := heads[0]
	body, _, _ := strings.Cut(all.Note, "\n\n")
	for _, h := range heads[1:] {
		text, signs, ok := strings.Cut(h.Note, "\n\n")
		if !ok || text != body {
			return Head{}, fmt.Errorf("%w: the tree heads differ: size %d with root %v, and size %d with root %v",
				ErrHead, all.Size, all.Root, h.Size, h.Root)
		}
		for line := range strings.Lines(signs) {
			if !strings.Contains(all.Note, line) {
				all.Note += line
			}
		}
	}
	return all, nil
}

// Open parses a signed head strictly and verifies that a quorum of mesh's keepers signed it. These are the keepers in
// force at the head's size, or later ones. Signatures of others, such as witnesses, are ignored.
func Open(text string, mesh record.Signed[record.Mesh]) (Head, error) {
	h, err := parseHead(text, Origin(mesh.Ref()))
	if err != nil {
		return Head{}, err
	}
	for _, version := range mesh.Value.Since(h.Size) {
		if err = checkQuorum(text, Origin(mesh.Ref()), version); err == nil {
			return h, nil
		}
	}
	return Head{}, err
}

// checkQuorum verifies that a quorum of m's keepers signed a note.
func checkQuorum(text, origin string, m record.Mesh) error {
	var known []note.Verifier
	for _, k := range m.Keepers {
		known = append(known, keeperVerifier{origin, k.Key})
	}
	n, err := note.Open([]byte(text), note.VerifierList(known...))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrHead, err)
	}
	signed := map[uint32]bool{}
	for _, s := range n.Sigs {
		signed[s.Hash] = true
	}
	if quorum := max(int(m.Quorum), 1); len(signed) < quorum {
		return fmt.Errorf("%w: signed by %d of the mesh's keepers, need %d", ErrHead, len(signed), quorum)
	}
	return nil
}

// parseHead parses the three body lines of a signed note. An empty origin accepts any Idlemesh origin.
func parseHead(text, origin string) (Head, error) {
	body, signs, ok := strings.Cut(text, "\n\n")
	lines := strings.Split(body, "\n")
	if !ok || !canonical(signs) || len(text) > maxNote || len(lines) != 3 {
		return Head{}, fmt.Errorf("%w: want three lines, a blank line and signatures", ErrHead)
	}
	if origin != "" && lines[0] != origin || !strings.HasPrefix(lines[0], "idlemesh/") {
		return Head{}, fmt.Errorf("%w: origin is %q, want %q", ErrHead, lines[0], origin)
	}
	size, err := parseNumber(lines[1])
	if err != nil {
		return Head{}, fmt.Errorf("%w: invalid size: %w", ErrHead, err)
	}
	root, err := parseHash(lines[2])
	if err != nil {
		return Head{}, fmt.Errorf("%w: root %w", ErrHead, err)
	}
	return Head{Size: size, Root: root, Note: text}, nil
}

// canonical reports whether every signature line uses canonical base64.
func canonical(signs string) bool {
	for line := range strings.Lines(signs) {
		line = strings.TrimSuffix(line, "\n")
		sig := line[strings.LastIndexByte(line, ' ')+1:]
		b, err := base64.StdEncoding.DecodeString(sig)
		if err != nil || base64.StdEncoding.EncodeToString(b) != sig {
			return false
		}
	}
	return true
}

// parseNumber reads a decimal below 2^63 without leading zeros.
func parseNumber(s string) (uint64, error) {
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil || n > math.MaxInt64 || strconv.FormatUint(n, 10) != s {
		return 0, fmt.Errorf("%.24q: want a decimal number", s)
	}
	return n, nil
}

func parseHash(s string) (r record.Ref, err error) {
	b, err := base64.StdEncoding.DecodeString(s)
	if err != nil || len(b) != len(r) || base64.StdEncoding.EncodeToString(b) != s {
		return r, fmt.Errorf("%.48q: want a hash in base64", s)
	}
	return record.Ref(b), nil
}

// A keeperVerifier is a note.Verifier for one keeper. It verifies signatures with record.PublicKey.Verify.
type keeperVerifier struct {
	name string
	key  record.PublicKey
}

const algEd25519 = 1 // signed-note algorithm ID

func (k keeperVerifier) Name() string { return k.name }

func (k keeperVerifier) KeyHash() uint32 {
	h := sha256.New()
	h.Write([]byte(k.name + "\n"))
	h.Write([]byte{algEd25519})
	h.Write(k.key[:])
	return binary.BigEndian.Uint32(h.Sum(nil))
}

func (k keeperVerifier) Verify(msg, sig []byte) bool { return k.key.Verify(msg, sig) }

type signer struct {
	keeperVerifier
	secret crypto.Signer
}

func (s signer) Sign(msg []byte) ([]byte, error) {
	return s.secret.Sign(rand.Reader, bytes.Clone(msg), crypto.Hash(0))
}
