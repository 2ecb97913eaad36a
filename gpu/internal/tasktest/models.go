package tasktest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/transformer"
	"idlemesh/gpu/model/train/weights"
)

// A model is the GGUF file of a tiny language model. All tasks share its weights on the device.
type model []byte

const (
	contextLength = 32
	decodeSteps   = 12
)

func newModel() (model, error) {
	var file bytes.Buffer
	err := modeltest.Model{
		Family: "qwen3", Dim: 64, Hidden: 96, Layers: 2, Heads: 4, KVHeads: 2, Head: 16, Vocab: 400, Type: gguf.Q8,
	}.Write(&file)
	return file.Bytes(), err
}

func (m model) open(string) (*io.SectionReader, error) {
	return io.NewSectionReader(bytes.NewReader(m), 0, int64(len(m))), nil
}

func appendNumbers[T int32 | float32](to []byte, numbers []T) []byte {
	to, _ = binary.Append(to, binary.LittleEndian, numbers) // Numbers of a fixed size always encode.
	return to
}

// generate passes the logits of each token to the callback, until that returns false or the session fails.
func (m model) generate(s *device.Session, more func(generated int, logits []float32) bool) error {
	lm, err := llm.Open(modeltest.Device{Session: s, Input: m}, "model", m.open, contextLength)
	if err != nil {
		return err
	}
	tokens := []int32{1, 2, 3}
	for n := 1; ; n++ {
		next, err := lm.Next(tokens, llm.SamplingParams{Temperature: 1, Seed: 1})
		if err != nil {
			return err
		}
		logits, err := lm.Logits()
		if err != nil || !more(n, logits) {
			return err
		}
		if n%decodeSteps == 0 { // The context then never fills.
			lm.Reset()
		}
		tokens = []int32{next}
	}
}

func (m model) decode(d *device.Device) (result []byte, err error) {
	s := d.Session(0, kernel.Reference{})
	defer s.Close()
	err = m.generate(s, func(generated int, logits []float32) bool {
		result = appendNumbers(result, logits)
		return generated < decodeSteps
	})
	return result, err
}

// decodeBatch advances two sequences together, so that its launches have batch tables with several members.
func (m model) decodeBatch(d *device.Device) (result []byte, err error) {
	s := d.Session(0, kernel.Reference{})
	defer s.Close()
	limits := llm.BatchLimits{Texts: 2, Context: contextLength, Cache: 2 * contextLength}
	b, err := llm.OpenBatch(modeltest.Device{Session: s, Input: m}, "model", m.open, limits)
	if err != nil {
		return nil, err
	}
	chunks := []llm.Chunk{
		{Tokens: []int32{4, 5}, Pages: []int32{2, 0}, Last: true},
		{Tokens: []int32{6, 7, 8, 9, 10, 11}, Pages: []int32{1, 3}, Last: true},
	}
	for step := 0; step < decodeSteps && b.Err == nil; step++ {
		b.Forward(chunks, step == 0)
		tokens := b.Sample(llm.SampleRequest{Row: 0}, llm.SampleRequest{Row: 1})
		for i := range chunks {
			chunks[i].Position += len(chunks[i].Tokens)
			chunks[i].Tokens = tokens[i : i+1]
			result = appendNumbers(result, b.Hidden(i))
		}
	}
	return result, b.Err
}

// train returns the adapter that some steps of LoRA give.
func (m model) train(d *device.Device) ([]byte, error) {
	return m.learn(d, []transformer.Sequence{counting(5)}, 3)
}

// Finetune returns the adapter file that some steps of LoRA give for a GGUF model. The batch has a padded bucket of the
// given length, another bucket, and a prompt.
func Finetune(d *device.Device, file []byte, length, steps int) ([]byte, error) {
	batch := []transformer.Sequence{counting(length), counting(length - 1), counting(2)}
	batch[0].Next[0] = -1
	return model(file).learn(d, batch, steps)
}

// counting returns a sequence whose tokens count up, within the vocabulary of any tiny model.
func counting(length int) (s transformer.Sequence) {
	const distinct = 30
	for i := range int32(length) {
		s.Tokens = append(s.Tokens, 1+i%distinct)
		s.Next = append(s.Next, 1+(i+1)%distinct)
	}
	return s
}

// learn trains on a batch whose first sequence is the longest.
func (m model) learn(d *device.Device, batch []transformer.Sequence, steps int) ([]byte, error) {
	s := d.Session(0, kernel.Reference{})
	defer s.Close()
	f, err := gguf.Read(bytes.NewReader(m), int64(len(m)))
	if err != nil {
		return nil, err
	}
	base := transformer.Base{Device: modeltest.Device{Session: s, Input: m}, File: f, Kernels: kernel.LatestVersion}
	config := transformer.LoRAConfig{Rank: 2, Alpha: 4, Seed: 1}
	n, err := transformer.Adapt(base, len(batch[0].Tokens), len(batch), config)
	if err != nil {
		return nil, err
	}
	for range steps {
		loss, err := n.Learn(batch, weights.AdamW{Rate: 0.01, Decay: 0.01, Clip: 1})
		if err != nil {
			return nil, err
		}
		if !(loss > 0) {
			return nil, fmt.Errorf("the loss is %v", loss)
		}
	}
	adapter, err := n.Adapter()
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = adapter.Write(&out)
	return out.Bytes(), err
}
