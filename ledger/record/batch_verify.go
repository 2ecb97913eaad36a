package record

import (
	"crypto/rand"
	"crypto/sha512"
	"hash"
	"slices"
	"sync"

	"github.com/oasisprotocol/curve25519-voi/curve"
	"github.com/oasisprotocol/curve25519-voi/curve/scalar"
	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
)

// batchVerify reports whether all signatures are valid under the rules of PublicKey.Verify. It checks a random linear
// combination of their verification equations:
//
//	8·(Σ zᵢ·Rᵢ + Σ zᵢ·hᵢ·Aᵢ − Σ zᵢ·sᵢ·B) = 0
//
// Unlike off-the-shelf batch verifiers, it merges all terms of the same public key A into one. A few parties sign
// most of a log, so this halves the work.
func batchVerify(sigs []signature) bool {
	s := equationPool.Get().(*batchEquation)
	defer equationPool.Put(s)
	s.reset(sigs)
	for key, a := range s.keys {
		if !decodePoint(key[:], &s.points[a]) || s.points[a].IsSmallOrder() {
			return false
		}
	}
	var z [32]byte
	for i, sig := range sigs {
		copy(z[:16], s.random[16*i:])
		z[0] |= 1 // The random coefficient must not be zero.
		if !s.add(sig, &z, 1+i) {
			return false
		}
	}
	n := 1 + len(sigs) + len(s.keys)
	var total curve.EdwardsPoint
	return total.MultiscalarMulVartime(s.scalarAt[:n], s.pointAt[:n]).IsSmallOrder()
}

// A batchEquation holds the terms of the multiscalar multiplication: the base point B, then each signature's R, then
// each distinct key A.
type batchEquation struct {
	scalars  []scalar.Scalar
	points   []curve.EdwardsPoint
	scalarAt []*scalar.Scalar
	pointAt  []*curve.EdwardsPoint
	keys     map[PublicKey]int // index of each key's term
	random   []byte
	challengeHasher
}

// equationPool reuses batchEquations, because they are large and an audit needs thousands of them.
var equationPool = sync.Pool{New: func() any {
	return &batchEquation{keys: map[PublicKey]int{}, sha512: sha512.New()}
}}

// reset sizes the buffers for sigs, assigns a term to each distinct key and draws new random coefficients.
func (s *batchEquation) reset(sigs []signature) {
	clear(s.keys)
	for i := range sigs {
		if _, known := s.keys[sigs[i].key]; !known {
			s.keys[sigs[i].key] = 1 + len(sigs) + len(s.keys)
		}
	}
	if n := 1 + len(sigs) + len(s.keys); n > len(s.points) {
		s.scalars, s.points = make([]scalar.Scalar, n), make([]curve.EdwardsPoint, n)
		s.scalarAt, s.pointAt = pointers(s.scalars), pointers(s.points)
	}
	clear(s.scalars)
	s.points[0].Set(curve.ED25519_BASEPOINT_POINT)
	s.random = slices.Grow(s.random[:0], 16*len(sigs))[:16*len(sigs)]
	rand.Read(s.random)
}

// add adds the verification equation of sig, multiplied by z, and stores the signature's R in term r.
func (s *batchEquation) add(sig signature, z *[32]byte, r int) bool {
	var term scalar.Scalar
	if _, err := s.scalars[r].SetCanonicalBytes(z[:]); err != nil {
		return false
	}
	scalarS, ok := parseSignature(sig, &s.points[r])
	if !ok {
		return false
	}
	a := s.keys[sig.key]
	s.scalars[0].Sub(&s.scalars[0], term.Mul(&s.scalars[r], &scalarS))
	s.scalars[a].Add(&s.scalars[a], term.Mul(&s.scalars[r], s.challenge(sig)))
	return true
}

// parseSignature decodes the signature's point R into r and returns its scalar S.
func parseSignature(s signature, r *curve.EdwardsPoint) (scalarS scalar.Scalar, ok bool) {
	if len(s.Signature) != ed25519.SignatureSize || !decodePoint(s.Signature[:32], r) {
		return scalarS, false
	}
	_, err := scalarS.SetCanonicalBytes(s.Signature[32:])
	return scalarS, err == nil
}

func decodePoint(b []byte, to *curve.EdwardsPoint) bool {
	var y curve.CompressedEdwardsY
	copy(y[:], b)
	_, err := to.SetCompressedY(&y)
	return err == nil
}

// A challengeHasher computes Ed25519 challenge scalars, reusing its buffers.
type challengeHasher struct {
	sha512 hash.Hash
	buf    []byte
	out    scalar.Scalar
}

// challenge returns the scalar SHA-512(R, A, message) for s. The result is valid until the next call.
func (c *challengeHasher) challenge(s signature) *scalar.Scalar {
	c.buf = append(append(c.buf[:0], s.Signature[:32]...), s.key[:]...)
	c.buf = s.appendMessage(c.buf)
	c.sha512.Reset()
	c.sha512.Write(c.buf)
	c.buf = c.sha512.Sum(c.buf[:0])
	if _, err := c.out.SetBytesModOrderWide(c.buf); err != nil {
		panic(err) // Unreachable: only an input of the wrong length fails.
	}
	return &c.out
}

func pointers[T any](values []T) []*T {
	out := make([]*T, len(values))
	for i := range values {
		out[i] = &values[i]
	}
	return out
}
