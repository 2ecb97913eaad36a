package whisper

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A Config holds the fields of config.json and generation_config.json that transcription needs.
type Config struct {
	architecture
	vocabulary
}

type architecture struct {
	Classes       []string       `json:"architectures"`
	Vocab         int            `json:"vocab_size"`
	Width         int            `json:"d_model"`
	Mels          int            `json:"num_mel_bins"`
	EncoderLayers int            `json:"encoder_layers"`
	EncoderHeads  int            `json:"encoder_attention_heads"`
	EncoderFFN    int            `json:"encoder_ffn_dim"`
	DecoderLayers int            `json:"decoder_layers"`
	DecoderHeads  int            `json:"decoder_attention_heads"`
	DecoderFFN    int            `json:"decoder_ffn_dim"`
	Sources       int            `json:"max_source_positions"`
	Targets       int            `json:"max_target_positions"`
	Activation    string         `json:"activation_function"`
	Quantization  map[string]any `json:"quantization_config"`
}

// A vocabulary holds the IDs of the control tokens. Text tokens come before End, and timestamps after NoTimestamps.
type vocabulary struct {
	End          int32            `json:"eos_token_id"`
	Start        int32            `json:"decoder_start_token_id"`
	NoTimestamps int32            `json:"no_timestamps_token_id"`
	Languages    map[string]int32 `json:"lang_to_id"`
	Tasks        map[string]int32 `json:"task_to_id"`
	Suppress     []int32          `json:"suppress_tokens"`
}

// Every Whisper vocabulary has the tokens <|startofprev|>, <|nospeech|> and <|notimestamps|> in this order.
func (v vocabulary) previous() int32       { return v.NoTimestamps - 2 }
func (v vocabulary) noSpeech() int32       { return v.NoTimestamps - 1 }
func (v vocabulary) firstTimestamp() int32 { return v.NoTimestamps + 1 }

// ParseConfig parses and checks the contents of config.json and generation_config.json.
func ParseConfig(config, generation []byte) (c Config, err error) {
	if err := json.Unmarshal(config, &c.architecture); err != nil {
		return c, fmt.Errorf("config.json: %w", err)
	}
	if err := c.architecture.check(); err != nil {
		return c, fmt.Errorf("config.json: %w", err)
	}
	if err := json.Unmarshal(generation, &c.vocabulary); err != nil {
		return c, fmt.Errorf("generation_config.json: %w", err)
	}
	ids := slices.Concat([]int32{c.Start}, c.Suppress, slices.Collect(maps.Values(c.Languages)),
		slices.Collect(maps.Values(c.Tasks)))
	if c.End < 1 || c.NoTimestamps < 3 || c.previous() <= c.End || int(c.NoTimestamps) != c.Vocab-positions-2 ||
		slices.Min(ids) < 0 || int(slices.Max(ids)) >= c.Vocab || len(c.Languages) > 0 && c.Tasks["transcribe"] == 0 {
		return c, errors.New("generation_config.json: the IDs of the control tokens are missing or out of range")
	}
	return c, nil
}

func (a architecture) check() error {
	within := func(limit int, sizes ...int) bool { return slices.Min(sizes) >= 1 && slices.Max(sizes) <= limit }
	switch {
	case len(a.Classes) > 0 && !strings.HasSuffix(a.Classes[0], "ForConditionalGeneration"):
		return fmt.Errorf("the architecture is %.80q, want WhisperForConditionalGeneration", a.Classes[0])
	case a.Quantization != nil:
		return errors.New("the weights are quantised, want float32, float16 or bfloat16")
	case a.Activation != "gelu":
		return fmt.Errorf("the activation is %.80q, want gelu", a.Activation)
	case !within(256, a.Mels, a.EncoderLayers, a.EncoderHeads, a.DecoderLayers, a.DecoderHeads) ||
		!within(1<<14, a.Width, a.EncoderFFN, a.DecoderFFN, a.Targets) || !within(1<<20, a.Vocab) ||
		a.Width%a.EncoderHeads != 0 || a.Width%a.DecoderHeads != 0 || a.Sources != positions || a.Targets < 16:
		return errors.New("a size is missing or out of range")
	}
	return nil
}
