package bert

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Families returns the supported values of model_type.
func Families() []string {
	return []string{"bert", "camembert", "distilbert", "mpnet", "roberta", "xlm-roberta"}
}

// A Config holds the fields of config.json that determine the forward pass.
type Config struct {
	Family       string            `json:"model_type"`
	Classes      []string          `json:"architectures"`
	Labels       map[string]string `json:"id2label"`
	Vocab        int               `json:"vocab_size"`
	Hidden       int               `json:"hidden_size"`
	Intermediate int               `json:"intermediate_size"`
	Layers       int               `json:"num_hidden_layers"`
	Heads        int               `json:"num_attention_heads"`
	Positions    int               `json:"max_position_embeddings"`
	PositionType string            `json:"position_embedding_type"`
	TokenTypes   int               `json:"type_vocab_size"`
	Pad          int               `json:"pad_token_id"`
	Activation   string            `json:"hidden_act"`
	Epsilon      float32           `json:"layer_norm_eps"`
	Buckets      int               `json:"relative_attention_num_buckets"`
	IsDecoder    bool              `json:"is_decoder"`
	// RemoteCode names Python classes that replace the architecture, and Quantization a packed format of the weights.
	RemoteCode   map[string]any `json:"auto_map"`
	Quantization map[string]any `json:"quantization_config"`
}

// ParseConfig parses and checks the config.json of a model of one of the Families.
func ParseConfig(b []byte) (Config, error) {
	c := Config{TokenTypes: 2, Pad: 1, Activation: "gelu", Epsilon: 1e-12, Buckets: 32, PositionType: "absolute"}
	if err := json.Unmarshal(b, &c); err != nil {
		return c, err
	}
	if c.Family == "distilbert" {
		var d struct {
			Dim        int
			HiddenDim  int `json:"hidden_dim"`
			Layers     int `json:"n_layers"`
			Heads      int `json:"n_heads"`
			Activation string
		}
		if err := json.Unmarshal(b, &d); err != nil {
			return c, err
		}
		c.Hidden, c.Intermediate, c.Layers, c.Heads = d.Dim, d.HiddenDim, d.Layers, d.Heads
		c.Activation = cmp.Or(d.Activation, c.Activation)
	}
	return c, c.check()
}

func (c Config) check() error {
	within := func(limit int, sizes ...int) bool { return slices.Min(sizes) >= 1 && slices.Max(sizes) <= limit }
	switch {
	case c.IsDecoder || !c.hasClass("Model", "ForMaskedLM", "ForPreTraining", "ForSequenceClassification"):
		return fmt.Errorf("the architecture is %.80q, want an encoder or a sequence classifier", c.class())
	case c.RemoteCode["AutoModel"] != nil:
		return fmt.Errorf("the architecture is %.80q, which is defined by the repository's own code", c.class())
	case c.Quantization != nil:
		return errors.New("the weights are quantised, want float32, float16 or bfloat16")
	case c.PositionType != "absolute":
		return fmt.Errorf("position_embedding_type is %.80q, want absolute", c.PositionType)
	case !slices.Contains([]string{"gelu", "gelu_new", "gelu_pytorch_tanh", "relu"}, c.Activation):
		return fmt.Errorf("the activation is %.80q, want gelu, gelu_new, gelu_pytorch_tanh or relu", c.Activation)
	case !within(256, c.Layers, c.Heads) || !within(1<<16, c.Hidden, c.Intermediate, c.Positions, c.MaxTokens()) ||
		!within(1<<20, c.Vocab) || c.Hidden%c.Heads != 0 || c.Pad < 0 || c.Pad >= c.Vocab:
		return errors.New("a size is missing or out of range")
	}
	return nil
}

func (c Config) class() string { return strings.Join(c.Classes[:min(len(c.Classes), 1)], "") }

func (c Config) hasClass(suffixes ...string) bool {
	ends := func(suffix string) bool { return strings.HasSuffix(c.class(), suffix) }
	return c.class() == "" || slices.ContainsFunc(suffixes, ends)
}

// countsFromPadding reports whether positions start after the padding token's ID, as in fairseq.
func (c Config) countsFromPadding() bool { return c.Family != "bert" && c.Family != "distilbert" }

// MaxTokens returns the length of the longest sequence for which the model has position embeddings.
func (c Config) MaxTokens() int {
	if c.countsFromPadding() {
		return c.Positions - c.Pad - 1
	}
	return c.Positions
}
