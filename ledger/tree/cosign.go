package tree

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/note"

	"idlemesh/ledger/record"
)

// Cosign returns h with a witness's cosignature added (C2SP tlog-cosignature, version 1). The cosignature states that
// h is consistent with every tree head that the witness has seen up to the given time.
func Cosign(key crypto.Signer, h Head, now time.Time) (Head, error) {
	pub, ok := key.Public().(ed25519.PublicKey)
	body, _, signed := strings.Cut(h.Note, "\n\n")
	if !ok || !signed {
		return Head{}, fmt.Errorf("cosign tree head: want an Ed25519 key and a signed head, have %T", key.Public())
	}
	w := witnessVerifier{record.PublicKey(pub)}
	stamp := binary.BigEndian.AppendUint64(nil, uint64(now.Unix()))
	sig, err := key.Sign(rand.Reader, cosignedMessage(body+"\n", stamp), crypto.Hash(0))
	if err != nil {
		return Head{}, fmt.Errorf("cosign tree head: %w", err)
	}
	blob := append(binary.BigEndian.AppendUint32(nil, w.KeyHash()), append(stamp, sig...)...)
	h.Note += fmt.Sprintf("— %s %s\n", w.Name(), base64.StdEncoding.EncodeToString(blob))
	return h, nil
}

// cosignedMessage returns the bytes that a witness signs for a note's text and a timestamp.
func cosignedMessage(text string, stamp []byte) []byte {
	return fmt.Appendf(nil, "cosignature/v1\ntime %d\n%s", binary.BigEndian.Uint64(stamp), text)
}

// Witnesses returns the IDs of the mesh's witnesses that have cosigned h.
func Witnesses(h Head, mesh record.Mesh) (out []record.NodeID) {
	for _, m := range mesh.Witnesses {
		if _, err := note.Open([]byte(h.Note), note.VerifierList(witnessVerifier{m.Key})); err == nil {
			out = append(out, m.Key.ID())
		}
	}
	return out
}

// Gather merges several signed notes of the same tree head. The result has one signature from each keeper or witness
// of the mesh that signed any of the notes. Other signatures are dropped.
func Gather(mesh record.Signed[record.Mesh], notes ...string) (Head, error) {
	var known []note.Verifier
	for _, k := range mesh.Value.AllKeepers() {
		known = append(known, keeperVerifier{Origin(mesh.Ref()), k.Key})
	}
	for _, w := range mesh.Value.Witnesses {
		known = append(known, witnessVerifier{w.Key})
	}
	text, signs, have := "", "", map[uint32]bool{}
	for _, s := range notes {
		n, err := note.Open([]byte(s), note.VerifierList(known...))
		if err != nil || text != "" && n.Text != text {
			return Head{}, fmt.Errorf("%w: the signatures are not for the same tree head: %w", ErrHead, err)
		}
		text = n.Text
		for _, sig := range n.Sigs {
			if !have[sig.Hash] {
				have[sig.Hash] = true
				signs += fmt.Sprintf("— %s %s\n", sig.Name, sig.Base64)
			}
		}
	}
	return Open(text+"\n"+signs, mesh)
}

// A witnessVerifier verifies one witness's cosignatures.
type witnessVerifier struct{ key record.PublicKey }

const algCosignature = 4 // signed-note algorithm ID

// Name implements note.Verifier.
func (w witnessVerifier) Name() string { return "idlemesh/witness/" + w.key.ID().String() }

// KeyHash implements note.Verifier.
func (w witnessVerifier) KeyHash() uint32 {
	h := sha256.New()
	h.Write([]byte(w.Name() + "\n"))
	h.Write([]byte{algCosignature})
	h.Write(w.key[:])
	return binary.BigEndian.Uint32(h.Sum(nil))
}

// Verify implements note.Verifier.
func (w witnessVerifier) Verify(msg, sig []byte) bool {
	return len(sig) == 8+ed25519.SignatureSize && w.key.Verify(cosignedMessage(string(msg), sig[:8]), sig[8:])
}
