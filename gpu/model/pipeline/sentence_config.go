package pipeline

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// A sentenceConfig holds the settings that the sentence-transformers library saves with a model.
type sentenceConfig struct {
	task      Task
	pooling   string
	normalize bool
	lowerCase bool
	prefix    string // the default prompt, which precedes every text
	maxTokens int    // zero if the files name no limit
}

// readSentenceConfig applies the library's defaults if files are missing: mean pooling, no normalisation, and the
// tokenizer's limit.
func readSentenceConfig(open Opener, c Config) (s sentenceConfig, err error) {
	if err := s.readModules(open); err != nil {
		return s, err
	}
	switch {
	case s.pooling != "" || !c.hasClass("ForSequenceClassification"):
		s.task, s.pooling = Embedding, cmp.Or(s.pooling, "mean")
	case len(c.Labels) == 1:
		s.task = Rerank
	default:
		s.task = Tensors
	}
	var transformer struct {
		MaxTokens float64 `json:"max_seq_length"`
		LowerCase bool    `json:"do_lower_case"`
	}
	var tokenizer struct {
		MaxTokens float64 `json:"model_max_length"` // 1e30 if there is no limit
	}
	var model struct {
		Prompts map[string]string
		Default string `json:"default_prompt_name"`
	}
	err = cmp.Or(open.decode("sentence_bert_config.json", &transformer),
		open.decode("tokenizer_config.json", &tokenizer), open.decode("config_sentence_transformers.json", &model))
	if limit := cmp.Or(transformer.MaxTokens, tokenizer.MaxTokens); limit >= 1 && limit <= 1<<20 {
		s.maxTokens = int(limit)
	}
	s.lowerCase, s.prefix = transformer.LowerCase, model.Prompts[model.Default]
	return s, err
}

func (s *sentenceConfig) readModules(open Opener) error {
	var modules []struct{ Path, Type string }
	if err := open.decode("modules.json", &modules); err != nil {
		return err
	}
	for _, m := range modules {
		switch kind := m.Type[strings.LastIndex(m.Type, ".")+1:]; {
		case kind == "Transformer" && m.Path == "":
		case kind == "Normalize":
			s.normalize = true
		case kind == "Pooling" && s.pooling == "" && fs.ValidPath(m.Path):
			name := path.Join(m.Path, "config.json")
			var err error
			if s.pooling, err = readPooling(open, name); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		default:
			return fmt.Errorf("modules.json: it has the module %.80q, want Transformer, Pooling or Normalize",
				m.Type)
		}
	}
	return nil
}

func readPooling(open Opener, name string) (string, error) {
	var config map[string]any
	if err := open.decode(name, &config); err != nil {
		return "", err
	}
	var modes []string
	for key, mode := range map[string]string{
		"cls_token": "cls", "mean_tokens": "mean", "max_tokens": "max", "lasttoken": "lasttoken",
		"mean_sqrt_len_tokens": "mean_sqrt_len_tokens", "weightedmean_tokens": "weightedmean",
	} {
		if config["pooling_mode_"+key] == true {
			modes = append(modes, mode)
		}
	}
	if mode, ok := config["pooling_mode"].(string); ok {
		modes = []string{mode}
	}
	switch {
	case len(modes) != 1:
		return "", fmt.Errorf("it selects %d pooling modes, want one", len(modes))
	case config["include_prompt"] == false:
		return "", errors.New("pooling without the prompt is not supported")
	}
	return modes[0], nil
}
