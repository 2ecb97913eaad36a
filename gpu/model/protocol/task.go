package protocol

import (
	"encoding/binary"

	"github.com/fxamacker/cbor/v2"
)

// InferSignature is the Signature of the infer module, which serves the models that do not generate text.
//
// That module takes the same calls as the chat module, but its requests are tasks, and they and their results may be
// larger than a message. The Request fields of successive Starts with one ID join to an encoded Task. Likewise, the
// Text fields of Read events and of the final Stopped event join to an encoded Result. Call.Steps is the number of
// tasks to run. An image takes several calls, each of which reports its work in a Read event without text.
const InferSignature = "infer, protocol 1 of meshctl serve"

// MaxTask limits the size of an encoded Task or Result.
const MaxTask = 65 << 20

// A Task asks a model for one Result. Exactly one of its pointers is set.
type Task struct {
	_       struct{} `cbor:",toarray"`
	Texts   *Texts
	Speech  *Speech
	Tensors *Tensors
	// Image follows the other fields as a second CBOR item, so that their encoding suits every release.
	Image *ImageRequest `cbor:"-"`
	// WholePrompts refuses an Image whose prompts would be cut or unused. If it is set, it follows as a third item.
	WholePrompts bool `cbor:"-"`
}

// Texts asks an embedding model for a vector for each text, or a reranker for a score.
type Texts struct {
	_     struct{} `cbor:",toarray"`
	Query string   // only for a reranker
	Texts []Text
	First int // the position of Texts[0] in the client's request, for error messages
	// Truncate shortens texts that exceed the model's limit, instead of refusing them.
	Truncate bool
}

// A Text is given as Tokens, or else as a String.
type Text struct {
	_      struct{} `cbor:",toarray"`
	String string
	Tokens []int32
}

// Speech asks for the transcript of up to 30 seconds of audio.
type Speech struct {
	_           struct{} `cbor:",toarray"`
	PCM         []byte   // little-endian 16-bit samples of one channel at 16 kHz
	Language    string   // such as "en"; empty means that the model detects it
	Prompt      string
	Translate   bool // into English
	Temperature float32
}

// Tensors asks for the outputs of a model's graph.
type Tensors struct {
	_       struct{} `cbor:",toarray"`
	Inputs  []Tensor
	Outputs []string // the names of the outputs to return, in this order
}

// A Tensor is an input or an output of a graph, as in package onnx.
type Tensor struct {
	_     struct{} `cbor:",toarray"`
	Name  string
	Type  int // ONNX's number of the element type
	Shape []int
	Data  []byte
}

// A Result answers a Task.
type Result struct {
	_ struct{} `cbor:",toarray"`
	// Vectors holds a little-endian float32 vector for each text. A reranker's vector has only its logit.
	Vectors    [][]byte
	Transcript Transcript
	Outputs    []Tensor
	// Image follows the other fields as a second CBOR item.
	Image *ImageResult `cbor:"-"`
}

// A Transcript holds the speech in the first Samples samples of the audio. The next window starts after these.
type Transcript struct {
	_         struct{} `cbor:",toarray"`
	Language  string
	Samples   int
	Segments  []Segment
	Generated int // tokens, including those of rejected attempts
	// These fields describe the accepted attempt: its temperature, its mean log probability, the ratio by which zlib
	// compresses its text, and the probability that the audio has no speech.
	Temperature, Logprob, Compression, NoSpeech float32
}

// A Segment is a phrase between two timestamps, which count samples from the start of the audio.
type Segment struct {
	_          struct{} `cbor:",toarray"`
	Start, End int
	Text       string
	Tokens     []int32
}

const cborTrue = 0xf5

// EncodeTask returns a task in CBOR after its length, so that the receiver of its parts can tell when it has all.
func EncodeTask(t Task) []byte {
	b := marshalPair(&t, t.Image)
	if t.WholePrompts && t.Image != nil {
		b = append(b, cborTrue)
	}
	return append(binary.LittleEndian.AppendUint32(make([]byte, 0, 4+len(b)), uint32(len(b))), b...)
}

// TaskSize returns the size of an encoded task from its first bytes.
func TaskSize(prefix []byte) (size int, ok bool) {
	if len(prefix) < 4 {
		return 0, false
	}
	return 4 + int(binary.LittleEndian.Uint32(prefix)), true
}

// DecodeTask parses the result of EncodeTask.
func DecodeTask(b []byte) (t Task, err error) {
	err = unmarshalItems(b[min(4, len(b)):], &t, &t.Image, &t.WholePrompts)
	return t, err
}

// EncodeResult returns the CBOR encoding of a result.
func EncodeResult(r Result) []byte { return marshalPair(&r, r.Image) }

// DecodeResult parses the result of EncodeResult.
func DecodeResult(b []byte) (r Result, err error) {
	err = unmarshalItems(b, &r, &r.Image)
	return r, err
}

// marshalPair encodes a value, followed by a second one unless that is nil.
func marshalPair[T any](first any, second *T) []byte {
	b, _ := cbor.Marshal(first) // Encoding these types cannot fail.
	if second == nil {
		return b
	}
	rest, _ := cbor.Marshal(second)
	return append(b, rest...)
}

// unmarshalItems decodes a sequence of CBOR items, of which only the first is required.
func unmarshalItems(b []byte, first any, further ...any) error {
	if len(further) == 0 {
		return cbor.Unmarshal(b, first)
	}
	rest, err := cbor.UnmarshalFirst(b, first)
	if err != nil || len(rest) == 0 {
		return err
	}
	return unmarshalItems(rest, further[0], further[1:]...)
}
