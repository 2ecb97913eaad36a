package record

import (
	"bytes"
	"crypto"
	stded25519 "crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/fxamacker/cbor/v2"
	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
)

// A Type is the name of a kind of record. It is included in the signed bytes for domain separation, so that a Bid,
// for example, can never be mistaken for a Voucher. It is stored in the COSE header "typ" (RFC 9596).
type Type string

// A Record is a value that can be signed.
type Record interface{ Type() Type }

// A Signed is a record together with the exact bytes that were signed. Every Signed obtained from Sign, Open or CBOR
// decoding has a valid signature; the package never returns an unverified one.
type Signed[T Record] struct {
	Value T
	Key   PublicKey // the signer's public key
	raw   Raw
}

// A Raw is an encoded signed record whose signature has not been verified.
type Raw []byte

// ErrSignature is returned for a record whose signature or envelope is invalid.
var ErrSignature = errors.New("signature does not verify")

// zip215 holds the options for all signature verification. Verification is cofactored, as ZIP 215 defines it, so that
// single and batch verification always agree. Small-order keys are rejected.
var zip215 = &ed25519.Options{Verify: &ed25519.VerifyOptions{
	AllowSmallOrderR: true, AllowNonCanonicalA: true, AllowNonCanonicalR: true,
}}

// Sign returns v signed by key, which holds an Ed25519 private key.
func Sign[T Record](key crypto.Signer, v T) (Signed[T], error) {
	pub, ok := key.Public().(stded25519.PublicKey)
	if !ok {
		return Signed[T]{}, fmt.Errorf("sign: want an Ed25519 key, have %T", key.Public())
	}
	payload, err := Encode(v)
	if err != nil {
		return Signed[T]{}, fmt.Errorf("sign: %w", err)
	}
	e := envelope{Protected: header(pub, v.Type()), Payload: payload}
	if e.Signature, err = key.Sign(rand.Reader, e.message(), crypto.Hash(0)); err != nil {
		return Signed[T]{}, fmt.Errorf("sign: %w", err)
	}
	raw := e.raw()
	verified.add(raw)
	return Signed[T]{Value: v, Key: PublicKey(pub), raw: raw}, nil
}

// Open decodes raw strictly and verifies it.
func Open[T Record](raw Raw) (Signed[T], error) {
	l, err := decodeUnverified[T](raw)
	if err != nil {
		return Signed[T]{}, err
	}
	if !l.cached {
		if !l.verifies() {
			return Signed[T]{}, ErrSignature
		}
		verified.add(raw)
	}
	l.raw = bytes.Clone(raw)
	return signed(&l, l.value), nil
}

// decodeUnverified strictly decodes raw without verifying its signature.
func decodeUnverified[T Record](raw Raw) (l unverifiedRecord[T], err error) {
	e, key, ok := openEnvelope(raw, l.value.Type())
	if !ok {
		if e, key, err = decodeEnvelope(raw, l.value.Type()); err != nil {
			return l, err
		}
	}
	if len(key) != ed25519.PublicKeySize || len(e.Signature) != ed25519.SignatureSize {
		return l, ErrSignature
	}
	decode := Decode
	if l.cached = verified.has(raw); l.cached {
		decode = decMode.Unmarshal
	}
	l.key, l.envelope, l.raw = PublicKey(key), e, raw
	err = decode(e.Payload, &l.value)
	// An unknown field indicates a newer release only under a valid signature. Otherwise the record is corrupt.
	if unknown := (*cbor.UnknownFieldError)(nil); errors.As(err, &unknown) && !errors.Is(err, ErrNewer) {
		if !l.verifies() {
			return l, ErrSignature
		}
		err = fmt.Errorf("%w (%w)", ErrNewer, unknown)
	}
	return l, err
}

// By returns the ID of the signer.
func (s Signed[T]) By() NodeID { return s.Key.ID() }

// Ref returns the SHA-256 hash of the signed bytes.
func (s Signed[T]) Ref() Ref { return sha256.Sum256(s.raw) }

// Raw returns the signed bytes, which the caller must not change.
func (s Signed[T]) Raw() Raw { return s.raw }

// MarshalCBOR embeds the signed bytes as a byte string.
func (s Signed[T]) MarshalCBOR() ([]byte, error) { return appendBytes(nil, s.raw), nil }

// UnmarshalCBOR decodes an embedded record and verifies its signature.
func (s *Signed[T]) UnmarshalCBOR(b []byte) error {
	raw, err := embedded(b)
	if err != nil {
		return err
	}
	opened, err := Open[T](raw)
	*s = opened
	return err
}

// embedded unwraps the CBOR byte string that holds a record nested in another record.
func embedded(b []byte) (Raw, error) {
	raw, rest, ok := cutBytes(b)
	if !ok || len(rest) > 0 {
		return nil, fmt.Errorf("%w: a nested signed record must be a byte string", ErrNotCanonical)
	}
	return raw, nil
}

// Verify reports whether sig is a valid signature of msg by k under the ZIP 215 rules.
func (k PublicKey) Verify(msg, sig []byte) bool {
	return len(sig) == ed25519.SignatureSize && ed25519.VerifyWithOptions(k[:], msg, sig, zip215)
}
