// Package protocol defines the CBOR messages between meshctl serve and its modules, chat and infer.
//
// The server sends a Call and the module returns a Reply. The module computes only during a call.
package protocol

import "github.com/fxamacker/cbor/v2"

// Signature is a marker string in a module's binary, which shows that the module implements this protocol. It must
// change when the protocol does.
const Signature = "chat, protocol 1 of meshctl serve"

// MaxBytes limits the total size of the requests in a Call and of the events in a Reply, so that a Call or a Reply
// fits in one service message.
const MaxBytes = 248 << 10

// A Call starts and cancels sequences, and runs the engine for some steps.
type Call struct {
	_      struct{} `cbor:",toarray"`
	Number uint64   // increases with every call, so that a delayed call is ignored
	Reset  bool     // drop all sequences first, because a reply was lost
	Cancel []uint64
	Start  []Start
	// Steps is the maximum number of decode steps. The module replies earlier if a sequence produces its first token
	// or ends.
	Steps int
}

// A Start begins a sequence, or resumes one that another replica began.
type Start struct {
	_       struct{} `cbor:",toarray"`
	ID      uint64
	Request []byte  // an encoded Request
	Written []int32 // tokens generated so far
}

// A Request asks for one completion or embedding. The prompt is Tokens, or else Messages, or else Text.
type Request struct {
	_               struct{} `cbor:",toarray"`
	Owner           string   // only requests with the same owner share the prefix cache
	Messages, Tools []byte   // JSON input of the chat template
	Time            int64    // current time for the chat template, in Unix seconds
	Tokens          []int32
	Text            string
	Embed           bool
	MaxTokens       int    // zero means until the context is full
	Schema          []byte // JSON Schema that the output must match
	Logprobs        int    // number of Logprob entries for each token
	Sampling        Sampling
	// Options follows the other fields as a second CBOR item, and only if it is not empty. A module that predates it
	// therefore serves the requests that it understands, and refuses the others.
	Options Options `cbor:"-"`
	// Pixels holds the pixels of Options.Images, which are not encoded with the request.
	Pixels []byte `cbor:"-"`
}

// Options holds the optional fields of a Request.
type Options struct {
	// Variables, NoReply and CutAt are the fields of chattemplate.Input.
	Variables []byte `cbor:"1,keyasint,omitempty"`
	NoReply   bool   `cbor:"2,keyasint,omitempty"`
	CutAt     string `cbor:"3,keyasint,omitempty"`
	// Grammar is a JSON list of grammar.Step that the output must match. It replaces Schema.
	Grammar []byte `cbor:"4,keyasint,omitempty"`
	// Count asks only for the length of the prompt, which a Stopped event reports.
	Count bool `cbor:"5,keyasint,omitempty"`
	// Thought limits the model's reasoning.
	Thought *ThoughtLimit `cbor:"6,keyasint,omitempty"`
	// Images has an entry for each part of Messages whose type is image.
	Images []Image `cbor:"7,keyasint,omitempty"`
	// Adapter selects one of the adapters that share the replica, counted from 1.
	Adapter int `cbor:"8,keyasint,omitempty"`
}

// A ThoughtLimit makes a model write End once its reasoning has the given number of Tokens. The output is reasoning if
// it starts with Begin, which is empty if the prompt has already begun it.
type ThoughtLimit struct {
	_          struct{} `cbor:",toarray"`
	Begin, End string
	Tokens     int
}

// Sampling holds the sampling parameters of a request.
type Sampling struct {
	_                   struct{} `cbor:",toarray"`
	Seed                uint64
	Temperature, TopP   float32
	TopK                int
	Presence, Frequency float32 // repetition penalties, as in OpenAI's API
	Bias                map[int32]float32
}

// A Reply carries the events since the previous reply.
type Reply struct {
	_      struct{} `cbor:",toarray"`
	Events []Event
}

// A Kind is the type of an Event.
type Kind uint8

// These are the kinds of events. Stopped and all later kinds end the sequence.
const (
	Read     Kind = iota // part of the prompt was prefilled
	Wrote                // a token was generated; the event's Token, Text and Odds fields are set
	Stopped              // the model ended the sequence
	Cut                  // the sequence reached MaxTokens or the context length
	Embedded             // an embedding is complete; the event's Vector field holds the result
	Invalid              // the request is invalid; Text gives the reason
	TooLong              // the prompt exceeds the context; Text gives the details
)

// An Event reports progress on one sequence.
type Event struct {
	_      struct{} `cbor:",toarray"`
	ID     uint64
	Kind   Kind
	Token  int32
	Text   []byte    // may end in the middle of a UTF-8 character
	Odds   []Logprob // log probabilities of the sampled token, then of the most likely tokens
	Vector []float32
	// These fields count prompt tokens: the total, the number prefilled so far, and the number of prefilled tokens
	// that came from the prefix cache.
	Prompt, Seen, Cached int
	// Work is the sequence's share of the work since its last event, in nanoseconds of the reference GPU.
	// Recomputation is not counted.
	Work uint64
}

// A Logprob is the log probability of one token.
type Logprob struct {
	_       struct{} `cbor:",toarray"`
	Text    []byte
	Logprob float32
}

// Size returns an upper bound on the encoded size in bytes.
func (s Start) Size() int { return 32 + len(s.Request) + 5*len(s.Written) }

// Size returns an upper bound on the encoded size in bytes.
func (e Event) Size() int {
	n := 64 + len(e.Text) + 5*len(e.Vector)
	for _, o := range e.Odds {
		n += 16 + len(o.Text)
	}
	return n
}

// Encode returns the CBOR encoding of a message.
func Encode[T Call | Request | Reply](v T) []byte {
	b, _ := cbor.Marshal(&v) // Encoding these types cannot fail.
	if r, ok := any(&v).(*Request); ok {
		if options, _ := cbor.Marshal(r.Options); len(options) > 1 { // An empty map is one byte.
			b = append(b, options...)
		}
	}
	return b
}

// Decode parses a CBOR message.
func Decode[T Call | Request | Reply](b []byte) (v T, err error) {
	r, isRequest := any(&v).(*Request)
	if !isRequest {
		err = cbor.Unmarshal(b, &v)
	} else if b, err = longArrays.UnmarshalFirst(b, r); err == nil && len(b) > 0 {
		err = cbor.Unmarshal(b, &r.Options)
	}
	return v, err
}
