package protocol

import "github.com/fxamacker/cbor/v2"

// MaxPromptBytes returns the limit on an encoded request, and on its text after the chat template, for a context of the
// given number of tokens. It bounds the time and the memory of the tokenizer. A token has about four bytes, so the
// context is the tighter limit for ordinary text, up to a million tokens.
func MaxPromptBytes(context int) int {
	const bytesPerToken, least = 32, 512 << 10
	return max(least, bytesPerToken*min(context, LargestPrompt/bytesPerToken))
}

// EstimateTokens guesses the length of the prompt in an encoded request.
func EstimateTokens(request []byte) int {
	const usualBytesPerToken = 4
	return len(request) / usualBytesPerToken
}

const (
	// LargestPrompt is the highest value of MaxPromptBytes.
	LargestPrompt = 4 << 20
	// MaxHeldStartBytes limits the parts of Starts that a module holds. A server sends one such Start at a time.
	MaxHeldStartBytes = 32 << 20
)

// These marks begin the parts of a Start. No CBOR item begins with either, so an older module refuses the parts.
const partMark, lastPartMark = 0xfe, 0xfd

// EncodeStart returns the bytes of a Start that exceeds MaxBytes, which then travel in the Starts that StartPart makes.
func EncodeStart(s Start) []byte {
	b, _ := cbor.Marshal(&s) // Encoding this type cannot fail.
	return b
}

// DecodeStart is the inverse of EncodeStart.
func DecodeStart(b []byte) (s Start, err error) {
	err = longArrays.Unmarshal(b, &s)
	return s, err
}

// StartPart returns a Start that carries some bytes of an encoded Start that is too long for one call. The module
// begins generating when it gets the last part.
func StartPart(id uint64, part []byte, last bool) Start {
	mark := byte(partMark)
	if last {
		mark = lastPartMark
	}
	return Start{ID: id, Request: append([]byte{mark}, part...)}
}

// Part returns the arguments of StartPart, or false if s is not such a part.
func (s Start) Part() (part []byte, last, ok bool) {
	if len(s.Request) == 0 || s.Request[0] != partMark && s.Request[0] != lastPartMark {
		return nil, false, false
	}
	return s.Request[1:], s.Request[0] == lastPartMark, true
}

// longArrays decodes lists of more than 131,072 tokens, which is the library's default limit. Its options are valid.
var longArrays, _ = cbor.DecOptions{MaxArrayElements: LargestPrompt}.DecMode()
