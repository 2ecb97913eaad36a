package protocol

import "github.com/fxamacker/cbor/v2"

// The types in this file serve a model whose layers are divided among several jobs, called stages. The head stage
// schedules and samples. The server carries each of its micro-batches through the other stages in order, and back.
// Every stage must get the micro-batches in the order of their numbers, because the head reuses KV cache pages.

// FullShare is the Share with which a stage counts its work unchanged.
const FullShare = 1 << 20

// A HeadCall is a Call to a head stage.
type HeadCall struct {
	_    struct{} `cbor:",toarray"`
	Call []byte   // an encoded Call, whose Steps are ignored
	// Done is a micro-batch that has passed the last stage, unless its Number is zero.
	Done MicroBatch
	// Restart says that a stage has lost its KV cache, and that no earlier micro-batch will return.
	Restart bool
	Share   uint64 // as in MicroBatch
}

// A HeadReply answers a HeadCall.
type HeadReply struct {
	_     struct{}   `cbor:",toarray"`
	Reply []byte     // an encoded Reply
	Next  MicroBatch // for the second stage, unless its Number is zero
	More  bool       // another call would get events or a micro-batch, even if it brought nothing
}

// A MicroBatch is both the request and the response of a stage other than the head. Repeating the request is harmless.
type MicroBatch struct {
	_      struct{} `cbor:",toarray"`
	Number uint64
	// Share weights the stage's work, because the stages have different prices and the server bills all work at one.
	Share  uint64
	Passes []Pass
}

// A Pass is one forward pass on its way through the stages.
type Pass struct {
	_           struct{} `cbor:",toarray"`
	Prefill     bool
	Chunks      []Chunk
	Activations []byte
	Work        uint64 // weighted work of the stages so far, in nanoseconds of the reference GPU
}

// A Chunk describes consecutive tokens of one sequence, without the tokens themselves.
type Chunk struct {
	_                         struct{} `cbor:",toarray"`
	Position, Tokens, Outputs int
	Pages                     []int32
	// More is left out of the encoding if it is zero, so a module that predates it can run the models that it knows.
	More ChunkOptions `cbor:"-"`
}

// ChunkOptions holds the fields of llm.Chunk that only some models use.
type ChunkOptions struct {
	FromState int32 `cbor:"1,keyasint,omitempty"`
	ToState   int32 `cbor:"2,keyasint,omitempty"`
	Adapter   int   `cbor:"3,keyasint,omitempty"`
	Lag       int   `cbor:"4,keyasint,omitempty"`
	// ImageWidth is zero for text.
	ImageWidth int `cbor:"5,keyasint,omitempty"`
	ImageFirst int `cbor:"6,keyasint,omitempty"`
	// WindowPages is the number of entries at the end of Chunk.Pages that are pages of the sliding layers.
	WindowPages int `cbor:"7,keyasint,omitempty"`
}

// shortChunk and longChunk are the two encodings of a Chunk.
type (
	shortChunk Chunk
	longChunk  struct {
		_                         struct{} `cbor:",toarray"`
		Position, Tokens, Outputs int
		Pages                     []int32
		More                      ChunkOptions
	}
)

// MarshalCBOR implements cbor.Marshaler.
func (c Chunk) MarshalCBOR() ([]byte, error) {
	if c.More == (ChunkOptions{}) {
		return cbor.Marshal(shortChunk(c))
	}
	return cbor.Marshal(longChunk(c))
}

// UnmarshalCBOR implements cbor.Unmarshaler.
func (c *Chunk) UnmarshalCBOR(b []byte) error {
	if cbor.Unmarshal(b, (*shortChunk)(c)) == nil {
		return nil
	}
	return cbor.Unmarshal(b, (*longChunk)(c))
}

// EncodeSplit returns the CBOR encoding of a message.
func EncodeSplit[T HeadCall | HeadReply | MicroBatch](v T) []byte {
	b, _ := cbor.Marshal(&v) // Encoding these types cannot fail.
	return b
}

// DecodeSplit parses a CBOR message.
func DecodeSplit[T HeadCall | HeadReply | MicroBatch](b []byte) (v T, err error) {
	err = cbor.Unmarshal(b, &v)
	return v, err
}
