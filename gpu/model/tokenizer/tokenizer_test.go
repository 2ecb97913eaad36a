package tokenizer_test

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/tokenizer"
)

// fromMetadata returns the tokenizer of a GGUF file with the given metadata.
func fromMetadata(values map[string]any) (*tokenizer.Tokenizer, error) {
	var b bytes.Buffer
	if err := gguf.Write(&b, values, nil); err != nil {
		return nil, err
	}
	f, err := gguf.Read(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil {
		return nil, err
	}
	pieces, _ := f.Values["tokenizer.ggml.tokens"].([]string)
	return tokenizer.FromGGUF(f, len(pieces))
}

// byteLevelBPE returns the metadata of a tokenizer with all bytes, the given merges and two special tokens.
func byteLevelBPE(pre string, merges ...string) map[string]any {
	pieces := tokenizer.Bytes()
	for _, m := range merges {
		pieces = append(pieces, strings.Replace(m, " ", "", 1))
	}
	kinds := make([]int64, len(pieces)+2)
	kinds[len(pieces)], kinds[len(pieces)+1] = 3, 3
	end := int64(len(pieces) + 1)
	pieces = append(pieces, "<|start|>", "<|end|>")
	return map[string]any{"tokenizer.ggml.model": "gpt2", "tokenizer.ggml.pre": pre, "tokenizer.ggml.tokens": pieces,
		"tokenizer.ggml.token_type": kinds, "tokenizer.ggml.merges": merges, "tokenizer.ggml.eos_token_id": end}
}

// written encodes text and returns the tokens' text, separated by |.
func written(t *tokenizer.Tokenizer, text string) string {
	var all []string
	for _, id := range t.Encode(text) {
		all = append(all, t.Decode(tokenizer.None, id))
	}
	return strings.Join(all, "|")
}

func TestByteLevelBPE(t *testing.T) {
	merges := []string{
		"h e", "l l", "he ll", "hell o", "Ġ w", "Ġ Ġ", "ĠĠ ĠĠ", "1 2", "3 4", "12 34", "Ċ Ċ", "' s", "Ã ¼", "a b",
		"b c", "a bc", "a B",
	}
	for name, tc := range map[string]struct{ pre, text, want string }{
		"nothing":                       {"qwen2", "", ""},
		"in order of merges":            {"qwen2", "hello", "hello"},
		"the earlier merge":             {"qwen2", "abc", "ab|c"},
		"a word that is a piece":        {"llama-bpe", "abc abc", "abc| |ab|c"},
		"a space belongs to its word":   {"qwen2", "hello world", "hello| w|o|r|l|d"},
		"the last of spaces":            {"qwen2", "hello   w", "hello|  | w"},
		"spaces at the end":             {"qwen2", "he    ", "he|    "},
		"digits one by one":             {"qwen2", "1234", "1|2|3|4"},
		"digits by three":               {"llama-bpe", "1234", "12|3|4"},
		"a capital begins a word":       {"tekken", "aB aB", "a|B| |a|B"},
		"a capital does not":            {"qwen2", "aB", "aB"},
		"lines":                         {"qwen2", "he\n\nhe", "he|\n\n|he"},
		"the last of lines":             {"smollm", "he\n\nhe", "he|\n|\n|he"},
		"spaces before a digit":         {"smollm", "he  12", "he|  |1|2"},
		"a short form":                  {"qwen2", "he's", "he|'s"},
		"characters of several bytes":   {"qwen2", "ü", "ü"},
		"marks":                         {"qwen2", "<|start|>he<|end|>", "<|start|>|he|<|end|>"},
		"a space before a mark":         {"qwen2", "he <|end|>", "he| |<|end|>"},
		"what a mark parts is not one":  {"qwen2", "he<|end|>llo", "he|<|end|>|ll|o"},
		"punctuation takes a space too": {"qwen2", "he !", "he| |!"},
	} {
		t.Run(name, func(t *testing.T) {
			tok, err := fromMetadata(byteLevelBPE(tc.pre, merges...))
			if err != nil {
				t.Fatal(err)
			}
			if got := written(tok, tc.text); got != tc.want {
				t.Errorf("%q is %q, want %q", tc.text, got, tc.want)
			}
			if end := tok.Encode("<|end|>")[0]; !tok.Ends(end) || tok.Ends(end-1) {
				t.Error("it doesn't know what ends a text")
			}
		})
	}
}

func sentencePiece() map[string]any {
	return map[string]any{"tokenizer.ggml.model": "llama",
		"tokenizer.ggml.tokens":     []string{"<unk>", "<s>", "</s>", "<0x0A>", "<0xC3>", "▁", "a", "b", "▁a", "ab"},
		"tokenizer.ggml.scores":     []float64{0, 0, 0, 0, 0, -9, -9, -9, -1, -2},
		"tokenizer.ggml.token_type": []int64{2, 3, 3, 6, 6, 1, 1, 1, 1, 1}, "tokenizer.ggml.unknown_token_id": int64(0),
		"tokenizer.ggml.bos_token_id": int64(1), "tokenizer.ggml.eos_token_id": int64(2)}
}

func TestSentencePiece(t *testing.T) {
	tok, err := fromMetadata(sentencePiece())
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string][]int32{
		"":         nil,
		"ab":       {8, 7}, // " a" has a higher score than "ab"
		"bab":      {5, 7, 9},
		"a\nü":     {8, 3, 4, 0}, // a byte without a token becomes <unk>
		"a</s>ab":  {8, 2, 8, 7},
		"a▁b":      {8, 5, 7},
		"a b":      {8, 5, 7},
		"<s></s>a": {1, 2, 8},
	} {
		if got := tok.Encode(text); !slices.Equal(got, want) {
			t.Errorf("%q is %v, want %v", text, got, want)
		}
	}
	if first, later := tok.Decode(tok.Begin, 8), tok.Decode(6, 8); first != "a" || later != " a" {
		t.Errorf("a word is %q at the beginning and %q later", first, later)
	}
}

func TestPhiStripsWhitespaceAfterSpecialTokens(t *testing.T) {
	values := sentencePiece()
	values["general.name"] = "Phi3"
	tok, err := fromMetadata(values)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := tok.Encode("</s>\n a<s>\n"), []int32{2, 8, 1, 5, 3}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestRejectsInvalidMetadata(t *testing.T) {
	for name, tc := range map[string]struct {
		from  map[string]any
		name  string
		value any
		want  string
	}{
		"another kind":          {sentencePiece(), "model", "bert", `"bert"`},
		"fewer scores":          {sentencePiece(), "scores", []float64{1}, "1 scores"},
		"no scores":             {sentencePiece(), "scores", int64(1), "scores"},
		"BOS token too large":   {sentencePiece(), "bos_token_id", int64(11), "token 11 is outside the vocabulary of 10"},
		"unknown pre-tokenizer": {byteLevelBPE("falcon"), "model", "gpt2", `"falcon"`},
		"no merges":             {byteLevelBPE("qwen2"), "merges", int64(1), "merges"},
	} {
		t.Run(name, func(t *testing.T) {
			values := maps.Clone(tc.from)
			values["tokenizer.ggml."+tc.name] = tc.value
			if _, err := fromMetadata(values); !errors.Is(err, gguf.ErrFormat) ||
				!strings.Contains(err.Error(), tc.want) {
				t.Errorf("Of = %v, want %s", err, tc.want)
			}
		})
	}
}

// FuzzEncode checks that text survives a round trip when every byte has a token.
func FuzzEncode(f *testing.F) {
	tok, err := fromMetadata(byteLevelBPE("llama-bpe", "h e", "Ġ Ġ", "Ċ Ċ", "Ã ¼"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add("he  he\r\n\n 1234 ü\xff<|end|>\u2003x")
	f.Fuzz(func(t *testing.T, text string) {
		text = text[:min(len(text), 300)]
		var back strings.Builder
		for _, id := range tok.Encode(text) {
			back.WriteString(tok.Decode(tokenizer.None, id))
		}
		var plain []byte
		for _, b := range []byte(text) {
			if b >= ' ' && b != 0x7f || b >= '\t' && b <= '\r' { // Decode omits control characters.
				plain = append(plain, b)
			}
		}
		if back.String() != string(plain) {
			t.Errorf("%q came back as %q", text, back.String())
		}
	})
}

// FuzzFromGGUF loads an untrusted tokenizer.
func FuzzFromGGUF(f *testing.F) {
	for _, values := range []map[string]any{sentencePiece(), byteLevelBPE("qwen2", "h e")} {
		var b bytes.Buffer
		if err := gguf.Write(&b, values, nil); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes(), "he <s>ü")
	}
	f.Fuzz(func(t *testing.T, b []byte, text string) {
		file, err := gguf.Read(bytes.NewReader(b), int64(len(b)))
		if err != nil {
			return
		}
		pieces, _ := file.Values["tokenizer.ggml.tokens"].([]string)
		tok, err := tokenizer.FromGGUF(file, len(pieces))
		if err != nil {
			return
		}
		for _, id := range tok.Encode(text[:min(len(text), 100)]) {
			if id < 0 || int(id) >= len(pieces) {
				t.Errorf("token %d of %d", id, len(pieces))
			}
			tok.Decode(1, id)
		}
	})
}

func TestGemma4FollowsItsMergesInsteadOfItsScores(t *testing.T) {
	values := sentencePiece()
	values["tokenizer.ggml.model"], values["tokenizer.ggml.merges"] = "gemma4", []string{"a b", "▁ a"}
	values["tokenizer.ggml.add_bos_token"] = false
	tok, err := fromMetadata(values)
	if err != nil {
		t.Fatal(err)
	}
	if got := written(tok, "b ab a\n"); got != "b| |ab| a|\n" || tok.Begin != 1 {
		t.Errorf("%q, with the BOS token %d", got, tok.Begin)
	}
}

func TestConvertedGemma4HasItsBOS(t *testing.T) {
	values := sentencePiece()
	values["general.architecture"], values["tokenizer.ggml.add_bos_token"] = "gemma4", false
	values["tokenizer.ggml.suppress_tokens"] = []int64{2, -1, 1 << 20}
	tok, err := fromMetadata(values)
	if err != nil || tok.Begin != 1 || len(tok.Suppressed) != 1 {
		t.Errorf("got %+v, %v", tok, err)
	}
}
