package huggingface

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/subword"
	"idlemesh/gpu/model/internal/tokenizerjson"
)

// These are the GGUF token types.
const (
	normal = iota + 1
	unknown
	control
	userDefined
	unused
	singleByte
)

const tokenizerKey = "tokenizer.ggml."

var byteToken = regexp.MustCompile(`^<0x[0-9A-F]{2}>$`)

// addTokenizer converts the tokenizer, its special tokens and its chat template to GGUF metadata in values.
func addTokenizer(values map[string]any, read ReadFunc, c config) error {
	text, err := read("tokenizer.json")
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: the model has no tokenizer.json; save_pretrained of a fast tokenizer writes one",
			gguf.ErrFormat)
	} else if err != nil {
		return err
	}
	t, err := tokenizerjson.Parse(text)
	own := map[string]any{}
	if err == nil {
		err = addVocabulary(own, t, c.Vocab)
	}
	if err != nil {
		return fmt.Errorf("tokenizer.json: %w: %v", gguf.ErrFormat, err)
	}
	settings, err := readSettings(read)
	if err != nil {
		return err
	}
	settings.addBoundaryTokens(own, t, c)
	if len(settings.suppressed) > 0 {
		own["suppress_tokens"] = settings.suppressed
	}
	for name, v := range own {
		values[tokenizerKey+name] = v
	}
	if settings.Template.chat != "" {
		values["tokenizer.chat_template"] = settings.Template.chat
	}
	if settings.Template.toolUse != "" {
		values["tokenizer.chat_template.tool_use"] = settings.Template.toolUse
	}
	if c.arch == "phi3" { // Readers of GGUF recognise Phi-3's special tokens by the model's name.
		values["general.name"] = "Phi3"
	}
	return nil
}

// addVocabulary adds the n tokens of the model. The embedding may have more rows than the tokenizer has tokens.
func addVocabulary(values map[string]any, t *tokenizerjson.File, n int64) error {
	if t.Model.Type != "BPE" {
		return fmt.Errorf("the model is %.80q, want BPE", t.Model.Type)
	}
	pieces, kinds := make([]string, n), make([]int64, n)
	for piece, id := range t.Model.Vocab.IDs {
		if int64(id) >= n {
			return fmt.Errorf("token %.80q has ID %d, outside the vocabulary of %d", piece, id, n)
		}
		pieces[id] = piece
		kinds[id] = normal
		if byteToken.MatchString(piece) && t.Model.ByteFallback {
			kinds[id] = singleByte
		}
	}
	for _, a := range t.Added {
		if int64(a.ID) >= n { // Text-only Gemma 3 lists an image token for which it has no embedding.
			continue
		}
		pieces[a.ID] = a.Content
		kinds[a.ID] = userDefined
		if a.Content == t.Model.UnkToken {
			kinds[a.ID], values["unknown_token_id"] = unknown, int64(a.ID)
		} else if a.Special {
			kinds[a.ID] = control
		}
	}
	for id, kind := range kinds {
		if kind == 0 {
			pieces[id], kinds[id] = fmt.Sprintf("[PAD%d]", id), unused
		}
	}
	values["tokens"], values["token_type"] = pieces, kinds
	if t.Model.ByteFallback {
		return addSentencePiece(values, t, n)
	}
	return addByteLevel(values, t)
}

// addSentencePiece converts the order of the merges to a score for each token.
func addSentencePiece(values map[string]any, t *tokenizerjson.File, n int64) error {
	scores := slices.Repeat([]float64{-float64(len(t.Model.Merges))}, int(n))
	// Iterate backwards, so that if several merges produce the same token, the earliest one sets the token's score.
	for i, m := range slices.Backward(t.Model.Merges) {
		id, ok := t.Model.Vocab.IDs[m[0]+m[1]]
		if !ok {
			return fmt.Errorf("merge %d produces a token that is not in the vocabulary", i)
		}
		scores[id] = -float64(i)
	}
	values["model"], values["scores"] = "llama", scores
	values["add_space_prefix"] = slices.ContainsFunc(slices.Concat(t.Normalizer, t.PreTokenizer),
		func(s tokenizerjson.Step) bool {
			return s.Type == "Prepend" || s.Type == "Metaspace" && s.Scheme() != "never"
		})
	return nil
}

// addByteLevel adds the merges, and the name under which GGUF knows the pre-tokenizer.
func addByteLevel(values map[string]any, t *tokenizerjson.File) error {
	var patterns []string
	byteLevel := false
	for _, s := range t.PreTokenizer {
		switch {
		case s.Type == "Digits" && s.IndividualDigits:
			patterns = append(patterns, subword.DigitPattern)
		case s.Type == "Split":
			patterns = append(patterns, s.Regex())
		case s.Type == "ByteLevel" && !tokenizerjson.On(s.AddPrefixSpace):
			byteLevel = true
			if tokenizerjson.On(s.UseRegex) {
				patterns = append(patterns, subword.GPT2Pattern)
			}
		default:
			return fmt.Errorf("the pre-tokenizer step %.80q is not supported", s.Type)
		}
	}
	if !byteLevel {
		return errors.New("it is neither byte-level BPE nor SentencePiece-style BPE with byte_fallback")
	}
	merges := make([]string, len(t.Model.Merges))
	for i, m := range t.Model.Merges {
		merges[i] = m[0] + " " + m[1]
	}
	for name, p := range subword.PreTokenizers {
		isBetter := values["pre"] == nil || p.IgnoreMerges == t.Model.IgnoreMerges
		if !p.Alias && slices.Equal(p.Patterns, patterns) && isBetter {
			values["model"], values["pre"], values["merges"] = "gpt2", name, merges
		}
	}
	name, found := values["pre"].(string)
	if !found {
		return fmt.Errorf("GGUF has no name for the pre-tokenizer %.300q", patterns)
	}
	if subword.PreTokenizers[name].IgnoreMerges != t.Model.IgnoreMerges {
		values["ignore_merges"] = t.Model.IgnoreMerges
	}
	return nil
}

// settings holds what tokenizer_config.json, generation_config.json and chat_template.jinja add to a tokenizer.
type settings struct {
	Begin      tokenText    `json:"bos_token"`
	End        tokenText    `json:"eos_token"`
	AddsBegin  *bool        `json:"add_bos_token"`
	Template   chatTemplate `json:"chat_template"`
	stops      tokenIDs
	suppressed []int64
}

// A tokenText decodes either a string or an object that describes an added token.
type tokenText string

func (t *tokenText) UnmarshalJSON(b []byte) error {
	if b[0] != '{' {
		return json.Unmarshal(b, (*string)(t))
	}
	return json.Unmarshal(b, &struct{ Content *string }{(*string)(t)})
}

// A chatTemplate decodes either one template or a list of named ones, of which it keeps default and tool_use.
type chatTemplate struct{ chat, toolUse string }

func (t *chatTemplate) UnmarshalJSON(b []byte) error {
	if b[0] != '[' {
		return json.Unmarshal(b, &t.chat)
	}
	var all []struct{ Name, Template string }
	err := json.Unmarshal(b, &all)
	for _, named := range all {
		switch named.Name {
		case "default":
			t.chat = named.Template
		case "tool_use":
			t.toolUse = named.Template
		}
	}
	return err
}

func readSettings(read ReadFunc) (s settings, err error) {
	if _, err := read.decode("tokenizer_config.json", maxConfigSize, &s); err != nil {
		return s, err
	}
	var generation struct {
		Ends       tokenIDs `json:"eos_token_id"`
		Suppressed []int64  `json:"suppress_tokens"`
	}
	if _, err := read.decode("generation_config.json", maxConfigSize, &generation); err != nil {
		return s, err
	}
	template, err := read.limited("chat_template.jinja", 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	s.Template.chat, s.stops = cmp.Or(string(template), s.Template.chat), generation.Ends
	s.suppressed = generation.Suppressed
	return s, err
}

// addBoundaryTokens adds the BOS token and up to three stop tokens. The tokenizer's own EOS token comes first, because
// it is the one that chat templates write.
func (s settings) addBoundaryTokens(values map[string]any, t *tokenizerjson.File, c config) {
	pieces := values["tokens"].([]string)
	find := func(text tokenText) int64 { return int64(slices.Index(pieces, string(text))) }
	begin := find(s.Begin)
	if begin < 0 && c.Begin != nil {
		begin = *c.Begin
	}
	if begin >= 0 {
		values["bos_token_id"] = begin
	}
	names, seen := []string{"eos", "eot", "eom"}, map[int64]bool{}
	for _, id := range slices.Concat(tokenIDs{find(s.End)}, c.Ends, s.stops) {
		if id >= 0 && !seen[id] && len(seen) < len(names) {
			values[names[len(seen)]+"_token_id"], seen[id] = id, true
		}
	}
	prefixed := slices.ContainsFunc(t.PostProcessor, func(s tokenizerjson.Step) bool {
		return len(s.Single) > 0 && s.Single[0].SpecialToken != nil
	})
	// A SentencePiece-style model starts with BOS unless its files say otherwise.
	prefixed = prefixed || t.Model.ByteFallback && t.PostProcessor == nil
	values["add_bos_token"] = *cmp.Or(s.AddsBegin, &prefixed)
}
