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
	var value T
	key, err := open(raw, value.Type(), &value)
	if err != nil {
		return Signed[T]{}, err
	}
	return Signed[T]{Value: value, Key: key, raw: bytes.Clone(raw)}, nil
}

// open decodes raw into the record that value points to, verifies it, and returns the signer's key.
//
// It is not generic on purpose. Every package that mentions an Entry compiles the methods of Signed, and all generic
// code that they call, once for each of some twenty types of record.
func open(raw Raw, kind Type, value any) (PublicKey, error) {
	sig, err := decodeRecord(raw, kind, value)
	if err != nil {
		return PublicKey{}, err
	}
	if !sig.cached {
		if !sig.verifies() {
			return PublicKey{}, ErrSignature
		}
		verified.add(raw)
	}
	return sig.key, nil
}

// decodeRecord strictly decodes raw into the record that value points to, and returns its unverified signature.
func decodeRecord(raw Raw, kind Type, value any) (sig signature, err error) {
	e, key, ok := openEnvelope(raw, kind)
	if !ok {
		if e, key, err = decodeEnvelope(raw, kind); err != nil {
			return sig, err
		}
	}
	if len(key) != ed25519.PublicKeySize || len(e.Signature) != ed25519.SignatureSize {
		return sig, ErrSignature
	}
	sig = signature{key: PublicKey(key), envelope: e, cached: verified.has(raw)}
	decode := Decode
	if sig.cached {
		decode = decMode.Unmarshal
	}
	err = decode(e.Payload, value)
	// An unknown field indicates a newer release only under a valid signature. Otherwise the record is corrupt.
	if unknown := (*cbor.UnknownFieldError)(nil); errors.As(err, &unknown) && !errors.Is(err, ErrNewer) {
		if !sig.verifies() {
			return sig, ErrSignature
		}
		err = fmt.Errorf("%w (%w)", ErrNewer, unknown)
	}
	return sig, err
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
	*s = Signed[T]{raw: bytes.Clone(raw)}
	if s.Key, err = open(raw, s.Value.Type(), &s.Value); err != nil {
		*s = Signed[T]{}
	}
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
