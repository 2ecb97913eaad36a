package record

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"github.com/fxamacker/cbor/v2"
)

// ErrNotCanonical is returned for CBOR that is well formed but not in the canonical encoding.
var ErrNotCanonical = errors.New("not canonical CBOR")

var encMode, decMode = modes()

func modes() (cbor.UserBufferEncMode, cbor.DecMode) {
	enc, err := cbor.CoreDetEncOptions().UserBufferEncMode()
	if err != nil {
		panic(err)
	}
	dec, err := cbor.DecOptions{
		DupMapKey: cbor.DupMapKeyEnforcedAPF, IndefLength: cbor.IndefLengthForbidden, TagsMd: cbor.TagsForbidden,
		ExtraReturnErrors: cbor.ExtraDecErrorUnknownField, UTF8: cbor.UTF8RejectInvalid,
		MaxNestedLevels: 8, MaxArrayElements: 1 << 17, MaxMapPairs: 1 << 12,
	}.DecMode()
	if err != nil {
		panic(err)
	}
	return enc, dec
}

// Encode returns the canonical encoding of v, which is core deterministic CBOR (RFC 8949 section 4.2.1).
func Encode(v any) ([]byte, error) { return encMode.Marshal(v) }

// EncodeTo appends the canonical encoding of v to b.
func EncodeTo(b *bytes.Buffer, v any) error { return encMode.MarshalToBuffer(v, b) }

// scratch pools the buffers that Decode uses to re-encode its input for the canonical-form check.
var scratch = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// Decode decodes b into v. It rejects non-canonical encodings, duplicate keys, unknown fields, tags, and more than 8
// levels of nesting.
func Decode(b []byte, v any) error {
	if err := decMode.Unmarshal(b, v); err != nil {
		return fmt.Errorf("decode: %w", err)
	}
	reencoded := scratch.Get().(*bytes.Buffer)
	defer scratch.Put(reencoded)
	reencoded.Reset()
	if err := EncodeTo(reencoded, v); err != nil || !bytes.Equal(reencoded.Bytes(), b) {
		return ErrNotCanonical
	}
	return nil
}
