// Package whisper transcribes speech with OpenAI's Whisper models.
//
// A Session handles one window of up to 30 seconds at a time and keeps nothing between windows, so that any replica can
// take the next one. The result depends only on the request. A Session is not safe for concurrent use.
package whisper

import (
	"bytes"
	"compress/zlib"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/hftokenizer"
	"idlemesh/gpu/model/internal/onnxgraph"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/protocol"
)

// These thresholds are those of OpenAI's decoder. A window is decoded again at a higher temperature if its text is
// repetitive or improbable, and dropped if it is also likely to be silent.
const (
	maxCompression  = 2.4
	minLogprob      = -1
	maxNoSpeech     = 0.6
	temperatureStep = 0.2
)

// A Model is a checked checkpoint that is not on a device yet.
type Model struct {
	Config

	checkpoint *onnxgraph.Checkpoint
	prefix     string
	encoder    *onnx.Model
	filters    []onnx.Tensor
	tokenizer  *hftokenizer.Tokenizer
}

// New builds the encoder in an empty graph.
func New(b *onnxgraph.Builder, c Config, t *hftokenizer.Tokenizer) (m *Model, err error) {
	m = &Model{Config: c, checkpoint: b.Checkpoint, prefix: b.Prefix("encoder.conv1.weight"), tokenizer: t}
	buildEncoder(b, c, m.prefix+"encoder.")
	m.filters = filters(c.Mels)
	m.encoder, err = b.Model()
	return m, err
}

func (m *Model) inputs(pcm []byte) []onnx.Tensor {
	return append([]onnx.Tensor{waveform(pcm)}, m.filters...)
}

// EncoderMemory returns the device memory that the encoder needs. NewSession allocates the rest.
func (m *Model) EncoderMemory() (uint64, error) {
	e, err := m.encoder.Estimate(m.inputs(nil)...)
	return e.Memory, err
}

// A Device runs kernels and loads weights from the job's inputs.
type Device interface {
	onnx.Device
	FromInput(path string, offset, size uint64) (kernel.Buffer, error)
}

// A Session is a model on a device.
type Session struct {
	*Model
	encoder *onnx.Session
	decoder *decoder
}

// NewSession loads the decoder. The first window loads the encoder.
func (m *Model) NewSession(d Device) (s *Session, err error) {
	s = &Session{Model: m}
	if s.encoder, err = m.encoder.NewSession(d); err == nil {
		s.decoder, err = m.newDecoder(d)
	}
	return s, err
}

// Transcribe returns the complete segments at the start of a window.
func (s *Session) Transcribe(q protocol.Speech) (protocol.Transcript, error) {
	context, err := s.check(q)
	if err == nil {
		err = s.encode(q.PCM)
	}
	if err != nil {
		return protocol.Transcript{}, err
	}
	t, prompt, err := s.detect(q, context)
	if err != nil {
		return t, err
	}
	var tokens []int32
	for t.Temperature = q.Temperature; ; t.Temperature = min(t.Temperature+temperatureStep, 1) {
		if tokens, err = s.decode(&t, prompt); err != nil {
			return t, err
		}
		if isSilent(t) || t.Compression <= maxCompression && t.Logprob >= minLogprob || t.Temperature > 0.999 {
			break
		}
	}
	t.Samples = len(q.PCM) / 2
	if isSilent(t) {
		return t, nil
	}
	return t, s.split(&t, tokens)
}

func (s *Session) encode(pcm []byte) error {
	states, err := s.encoder.Run(s.inputs(pcm)...)
	if err != nil {
		return err
	}
	return s.decoder.setEncoderStates(states[0].Data)
}

func isSilent(t protocol.Transcript) bool { return t.NoSpeech > maxNoSpeech && t.Logprob < minLogprob }

// check validates a request before any work is done, and returns the tokens that its prompt puts before the start.
func (s *Session) check(q protocol.Speech) ([]int32, error) {
	_, known := s.Languages["<|"+q.Language+"|>"]
	switch {
	case len(q.PCM) < 2 || len(q.PCM) > 2*Window || !(q.Temperature >= 0 && q.Temperature <= 1):
		return nil, errors.New("the length of the audio or the temperature is out of range")
	case len(s.Languages) == 0 && (q.Translate || q.Language != "" && q.Language != "en"):
		return nil, errors.New("the model transcribes only English")
	case len(s.Languages) > 0 && q.Language != "" && !known:
		return nil, fmt.Errorf("the model has no language %.20q; use an ISO 639-1 code such as en", q.Language)
	case strings.TrimSpace(q.Prompt) == "":
		return nil, nil
	}
	ids, err := s.tokenizer.Tokenize(" " + strings.TrimSpace(q.Prompt))
	if limit := s.Targets/2 - 1; len(ids) > limit {
		return nil, fmt.Errorf("the prompt has %d tokens, but the model takes %d", len(ids), limit)
	}
	if slices.ContainsFunc(ids, func(id int32) bool { return id >= s.End }) {
		return nil, errors.New("the prompt contains a control token")
	}
	return append([]int32{s.previous()}, ids...), err
}

// detect finds silence and the language from the logits after the start token. It returns the decoder's prompt.
func (s *Session) detect(q protocol.Speech, context []int32) (t protocol.Transcript, prompt []int32, err error) {
	logits, err := s.decoder.logits(0, s.Start)
	if err != nil {
		return t, nil, err
	}
	t.NoSpeech = float32(math.Exp(float64(logits[s.noSpeech()]) - logSumExp(logits)))
	prompt, t.Language = append(context, s.Start), "en"
	if len(s.Languages) == 0 {
		return t, prompt, nil
	}
	token, task := "<|"+q.Language+"|>", "transcribe"
	if q.Language == "" {
		names := slices.Sorted(maps.Keys(s.Languages))
		scores := make([]float32, len(names))
		for i, name := range names {
			scores[i] = logits[s.Languages[name]]
		}
		token = names[argmax(scores)]
	}
	t.Language = strings.Trim(token, "<|>")
	if q.Translate {
		task = "translate"
	}
	return t, append(prompt, s.Languages[token], s.Tasks[task]), nil
}

// decode generates the tokens of a window at the transcript's temperature, and sets its measures of quality.
func (s *Session) decode(t *protocol.Transcript, prompt []int32) (tokens []int32, err error) {
	rng := rand.New(rand.NewPCG(uint64(math.Float32bits(t.Temperature)), 0))
	logprob := 0.0
	for position, next := 0, prompt; position+len(next) < s.Targets; {
		logits, err := s.decoder.logits(position, next...)
		if err != nil {
			return nil, err
		}
		s.constrain(logits, tokens)
		token := sample(logits, t.Temperature, rng)
		logprob += float64(logits[token]) - logSumExp(logits)
		t.Generated++
		if token == s.End {
			break
		}
		tokens, position, next = append(tokens, token), position+len(next), []int32{token}
	}
	text, err := s.text(tokens)
	t.Logprob, t.Compression = float32(logprob/float64(len(tokens)+1)), compressionRatio(text)
	return tokens, err
}

func (s *Session) text(tokens []int32) (string, error) {
	text, err := s.tokenizer.Decode(slices.DeleteFunc(slices.Clone(tokens), func(id int32) bool {
		return id >= s.End
	}), true)
	return strings.ToValidUTF8(text, "\uFFFD"), err
}

func compressionRatio(text string) float32 {
	var packed bytes.Buffer
	w := zlib.NewWriter(&packed)
	w.Write([]byte(text)) // A buffer accepts every write.
	w.Close()
	return float32(len(text)) / float32(packed.Len())
}

// split divides tokens into segments. If the last one is unfinished, it is left out, and the transcript covers only
// the samples before it.
func (s *Session) split(t *protocol.Transcript, tokens []int32) error {
	first, length := s.firstTimestamp(), t.Samples
	at := func(token int32) int { return min(int(token-first)*Window/positions, length) }
	for len(tokens) > 0 {
		closing := 1 + slices.IndexFunc(tokens[1:], func(id int32) bool { return id >= first })
		segment := protocol.Segment{Start: at(max(tokens[0], first)), End: length, Tokens: tokens}
		if closing > 0 {
			segment.End, segment.Tokens = at(tokens[closing]), tokens[:closing+1]
		} else if n := len(t.Segments); n > 0 && t.Segments[n-1].End > 0 {
			t.Samples = t.Segments[n-1].End
			break
		}
		var err error
		if segment.Text, err = s.text(segment.Tokens); err != nil {
			return err
		}
		t.Segments, tokens = append(t.Segments, segment), tokens[len(segment.Tokens):]
	}
	return nil
}
