package imagegen

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"idlemesh/gpu/model/hftokenizer"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/protocol"
)

// These limits bound the memory of a description's texts.
const (
	maxTokens     = 1 << 16
	maxTokenizers = 8
)

// A Text describes one call of a tokenizer. Its JSON field names are also a stored format.
type Text struct {
	// Tokenizer is the name of a file in the format of tokenizer.json.
	Tokenizer string `json:"tokenizer"`
	// Negative selects the negative prompt instead of the prompt.
	Negative bool `json:"negative"`
	// Prefix and Suffix surround the prompt, as a chat template does.
	Prefix string `json:"prefix"`
	Suffix string `json:"suffix"`
	// Lowercase turns the prompt into lower case and trims its ends, as the pipelines of PixArt and Sana do.
	Lowercase bool `json:"lowercase"`
	// Length is the number of tokens to which the text is cut or padded.
	Length   int   `json:"length"`
	Padding  int32 `json:"padding"`
	PadsLeft bool  `json:"pads_left"`
}

// openTokenizers fills m.tokenizers with the tokenizer of each text, and checks the texts' lengths. Texts that name the
// same file share one tokenizer.
func (m *Model) openTokenizers(open func(string) (onnx.File, error)) error {
	opened := map[string]*hftokenizer.Tokenizer{}
	for _, text := range m.Texts {
		if opened[text.Tokenizer] == nil && len(opened) < maxTokenizers {
			f, err := open(text.Tokenizer)
			if err != nil {
				return err
			}
			if opened[text.Tokenizer], err = hftokenizer.Read(io.NewSectionReader(f, 0, f.Size())); err != nil {
				return fmt.Errorf("%.100s: %w", text.Tokenizer, err)
			}
		}
		if opened[text.Tokenizer] == nil || text.Length < 1 || text.Length > maxTokens {
			return errors.New("the export has too many tokenizers, or a text with an invalid length")
		}
		m.tokenizers = append(m.tokenizers, opened[text.Tokenizer])
	}
	return nil
}

// appendText appends the token IDs and the attention mask of the i-th text, and takes note of them in a run.
func (m *Model) appendText(data []float32, i int, q protocol.ImageRequest, r *Run) ([]float32, error) {
	text, prompt, cutAt := m.Texts[i], q.Prompt, &r.Notes.PromptCutAt
	if text.Negative {
		prompt, cutAt = q.NegativePrompt, &r.Notes.NegativeCutAt
	}
	if text.Lowercase {
		prompt = strings.TrimSpace(strings.ToLower(prompt))
	}
	e, err := m.tokenizers[i].Encode(text.Prefix+prompt+text.Suffix, 0)
	if err == nil && len(e.IDs) > text.Length {
		*cutAt = max(*cutAt, text.Length)
		e, err = m.tokenizers[i].Encode(text.Prefix+prompt+text.Suffix, text.Length)
	}
	if err != nil {
		return nil, err
	}
	ids := slices.Repeat([]float32{float32(text.Padding)}, text.Length)
	mask := make([]float32, text.Length)
	start := 0
	if text.PadsLeft {
		start = text.Length - len(e.IDs)
	}
	for k, id := range e.IDs {
		ids[start+k] = float32(id)
		mask[start+k] = 1
	}
	r.Tokens += len(e.IDs)
	return append(append(data, ids...), mask...), nil
}
