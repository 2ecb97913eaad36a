package record

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/fxamacker/cbor/v2"
)

// An envelope is a COSE_Sign1 structure (RFC 9052 section 4.2) without its tag. The unprotected header is always
// empty.
type envelope struct {
	_           struct{} `cbor:",toarray"`
	Protected   []byte
	Unprotected map[int64]cbor.RawMessage
	Payload     []byte
	Signature   []byte
}

type protected struct {
	Alg  int    `cbor:"1,keyasint"`
	Key  []byte `cbor:"4,keyasint"` // kid: the whole public key
	Type Type   `cbor:"16,keyasint"`
}

const (
	algEd25519 = -19  // RFC 9864
	tagSign1   = 0xd2 // CBOR tag 18
)

// message returns the bytes to be signed: the Sig_structure of RFC 9052 section 4.4, an array of context, protected
// header, external data (empty) and payload.
func (e envelope) message() []byte {
	return e.appendMessage(make([]byte, 0, 32+len(e.Protected)+len(e.Payload)))
}

func (e envelope) appendMessage(m []byte) []byte {
	m = append(m, 0x84, 0x6a)
	m = append(m, "Signature1"...)
	m = appendBytes(m, e.Protected)
	m = append(m, 0x40)
	return appendBytes(m, e.Payload)
}

// raw returns the encoded record, including the leading tag.
func (e envelope) raw() Raw {
	b := append(make([]byte, 0, 96+len(e.Protected)+len(e.Payload)), tagSign1, 0x84)
	b = append(appendBytes(b, e.Protected), 0xa0)
	return appendBytes(appendBytes(b, e.Payload), e.Signature)
}

// openEnvelope parses an envelope as Sign writes it for the given record type, without copying. The parser is
// hand-written because records nest, and a generic strict decoder would re-read the inner bytes at every level. An
// envelope has only one valid encoding, in which everything except keys and lengths is fixed. A fuzz test compares
// this parser with the generic decoder.
func openEnvelope(raw Raw, typ Type) (e envelope, key []byte, ok bool) {
	rest, ok := bytes.CutPrefix(raw, []byte{tagSign1, 0x84})
	if !ok {
		return e, nil, false
	}
	if e.Protected, rest, ok = cutBytes(rest); !ok {
		return e, nil, false
	}
	if rest, ok = bytes.CutPrefix(rest, []byte{0xa0}); !ok {
		return e, nil, false
	}
	if e.Payload, rest, ok = cutBytes(rest); !ok {
		return e, nil, false
	}
	if e.Signature, rest, ok = cutBytes(rest); !ok || len(rest) > 0 {
		return e, nil, false
	}
	if len(e.Protected) < len(headerPrefix)+32 {
		return e, nil, false
	}
	key = e.Protected[len(headerPrefix):][:32]
	return e, key, bytes.Equal(e.Protected, header(key, typ))
}

const headerPrefix = "\xa3\x01\x32\x04\x58\x20" // {1: -19, 4: 32 bytes, 16: type}

// header returns the protected header for a record of type typ signed by key. The type name must be at most 23 bytes
// long.
func header(key []byte, typ Type) []byte {
	b := append(append(make([]byte, 0, 64), headerPrefix...), key...)
	return append(append(b, 0x10, 0x60|byte(len(typ))), typ...)
}

// decodeEnvelope is the slow path for input that openEnvelope rejects. It uses the generic CBOR decoder so that it
// can report what is wrong.
func decodeEnvelope(raw Raw, typ Type) (e envelope, key []byte, err error) {
	var head protected
	if len(raw) == 0 || raw[0] != tagSign1 {
		return e, nil, fmt.Errorf("%w: not a COSE_Sign1", ErrSignature)
	}
	if err := Decode(raw[1:], &e); err != nil {
		return e, nil, err
	}
	if err := Decode(e.Protected, &head); err != nil {
		return e, nil, err
	}
	switch {
	case head.Type != typ:
		return e, nil, fmt.Errorf("%w: record has type %s, want %s", ErrSignature, head.Type, typ)
	case head.Alg != algEd25519 || len(e.Unprotected) != 0:
		return e, nil, ErrSignature
	}
	return e, head.Key, nil
}

// appendBytes appends a CBOR byte string.
func appendBytes(to, b []byte) []byte {
	const major = 2 << 5
	switch n := len(b); {
	case n < 24:
		to = append(to, major|byte(n))
	case n < 1<<8:
		to = append(to, major|24, byte(n))
	case n < 1<<16:
		to = binary.BigEndian.AppendUint16(append(to, major|25), uint16(n))
	default:
		to = binary.BigEndian.AppendUint32(append(to, major|26), uint32(n))
	}
	return append(to, b...)
}

// cutBytes splits a CBOR byte string off the front of b. The length must be in its shortest form.
func cutBytes(b []byte) (s, rest []byte, ok bool) {
	major, n, rest, ok := cutHead(b)
	if !ok || major != 2 || n > uint64(len(rest)) {
		return nil, nil, false
	}
	return rest[:n:n], rest[n:], true
}

// cutHead splits the head of a CBOR item (major type and argument) off the front of b. The argument must be in its
// shortest form.
func cutHead(b []byte) (major byte, n uint64, rest []byte, ok bool) {
	if len(b) == 0 {
		return 0, 0, nil, false
	}
	major = b[0] >> 5
	switch low := b[0] & 31; {
	case low < 24:
		return major, uint64(low), b[1:], true
	case low == 24 && len(b) > 1 && b[1] >= 24:
		return major, uint64(b[1]), b[2:], true
	case low == 25 && len(b) > 2 && b[1] > 0:
		return major, uint64(binary.BigEndian.Uint16(b[1:])), b[3:], true
	case low == 26 && len(b) > 4 && b[1]|b[2] > 0:
		return major, uint64(binary.BigEndian.Uint32(b[1:])), b[5:], true
	case low == 27 && len(b) > 8 && b[1]|b[2]|b[3]|b[4] > 0:
		return major, binary.BigEndian.Uint64(b[1:]), b[9:], true
	}
	return 0, 0, nil, false
}
