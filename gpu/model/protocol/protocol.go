// Package protocol is what meshctl serve and the module chat say to each other: a Call and its
// Reply, in CBOR.
//
// The module works only while it is called, so one that has lost its caller costs nothing.
package protocol

import "github.com/fxamacker/cbor/v2"

// Signature stands in a module that speaks this protocol, and changes with it.
const Signature = "chat, protocol 1 of meshctl serve"

// MaxBytes bounds the requests of a Call and the events of a Reply, which leaves room for the rest.
const MaxBytes = 248 << 10

// A Call changes what the module works on, and lets it work.
type Call struct {
	_      struct{} `cbor:",toarray"`
	Number uint64   // rises, so that a call that comes late is passed over
	Reset  bool     // forget all requests first: a reply was lost
	Cancel []uint64
	Start  []Start
	// Steps is how many tokens each answer may gain. The reply comes sooner when one begins or ends.
	Steps int
}

// A Start begins an answer, or goes on with one.
type Start struct {
	_       struct{} `cbor:",toarray"`
	ID      uint64
	Request []byte  // encoded
	Written []int32 // the tokens that it has already
}

// A Request asks for one answer, to Messages, Tokens or else Text.
type Request struct {
	_               struct{} `cbor:",toarray"`
	Owner           string   // requests share cached prompts only with those of the same
	Messages, Tools []byte   // JSON, for the chat template
	Time            int64    // Unix seconds, likewise
	Tokens          []int32
	Text            string
	Embed           bool
	MaxTokens       int    // zero means until the context is full
	Schema          []byte // a JSON Schema that the answer keeps to
	Logprobs        int    // how many Odds a token has
	Sampling        Sampling
}

// Sampling says how tokens are chosen.
type Sampling struct {
	_                   struct{} `cbor:",toarray"`
	Seed                uint64
	Temperature, TopP   float32
	TopK                int
	Presence, Frequency float32 // penalties
	Bias                map[int32]float32
}

// A Reply is what has happened since the last.
type Reply struct {
	_      struct{} `cbor:",toarray"`
	Events []Event
}

// A Kind says what an Event tells.
type Kind uint8

// Kinds. Nothing follows those from Stopped on.
const (
	Read     Kind = iota // a part of the prompt
	Wrote                // Token, Text, Odds
	Stopped              // by the model's own end
	Cut                  // by MaxTokens or the context
	Embedded             // Vector
	Invalid              // Text says why
	TooLong              // likewise
)

// An Event is a step of one answer.
type Event struct {
	_      struct{} `cbor:",toarray"`
	ID     uint64
	Kind   Kind
	Token  int32
	Text   []byte // may end inside a character
	Odds   []Odds // of the token, then of the likeliest
	Vector []float32
	// Prompt is its length in tokens, Seen how many are computed, Cached how many of these were before.
	Prompt, Seen, Cached int
	// Work is this answer's share since its last event, in nanoseconds of the reference GPU. What is
	// computed a second time does not count.
	Work uint64
}

// Odds are how likely a token was.
type Odds struct {
	_       struct{} `cbor:",toarray"`
	Text    []byte
	Logprob float32
}

// Size is at least the length of the encoding.
func (s Start) Size() int { return 32 + len(s.Request) + 5*len(s.Written) }

// Size is at least the length of the encoding.
func (e Event) Size() int {
	n := 64 + len(e.Text) + 5*len(e.Vector)
	for _, o := range e.Odds {
		n += 16 + len(o.Text)
	}
	return n
}

// Encode returns the bytes of a message.
func Encode[T Call | Request | Reply](v T) []byte {
	b, _ := cbor.Marshal(&v) // all three have an encoding
	return b
}

// Decode reads a message.
func Decode[T Call | Request | Reply](b []byte) (v T, err error) {
	err = cbor.Unmarshal(b, &v)
	return v, err
}
