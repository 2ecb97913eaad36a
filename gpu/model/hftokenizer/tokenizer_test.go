package hftokenizer_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/hftokenizer"
)

var recorded = flag.String("recorded", "testdata/small.jsonl", "`file` that testdata/reference.py wrote")

// A reference holds a tokenizer.json and what the tokenizers library returns with it.
type reference struct {
	Name      string
	Tokenizer json.RawMessage
	Cases     []struct {
		Text, Decoded, Second, PairDecoded string
		IDs                                []int32
		Limit                              int
		Pair                               hftokenizer.Encoding
	}
}

func references(t testing.TB) (all []reference) {
	b, err := os.ReadFile(*recorded)
	for line := range bytes.Lines(b) {
		all = append(all, reference{})
		err = errors.Join(err, json.Unmarshal(line, &all[len(all)-1]))
	}
	if err != nil || len(all) == 0 {
		t.Fatalf("%d references, %v", len(all), err)
	}
	return all
}

func TestMatchesTokenizersLibrary(t *testing.T) {
	for _, ref := range references(t) {
		t.Run(ref.Name, func(t *testing.T) {
			t.Parallel()
			tok, err := hftokenizer.Read(bytes.NewReader(ref.Tokenizer))
			if err != nil {
				t.Fatal(err)
			}
			wrong := 0
			check := func(text string, got, want any, equal bool, err error) {
				if !equal || err != nil {
					if wrong++; wrong <= 5 {
						t.Errorf("%+q: %v\n got %#v\nwant %#v", text, err, got, want)
					}
				}
			}
			for _, c := range ref.Cases {
				e, err := tok.Encode(c.Text, 0)
				check(c.Text, e.IDs, c.IDs, slices.Equal(e.IDs, c.IDs), err)
				e, err = tok.EncodePair(c.Text, c.Second, c.Limit)
				check(c.Text, e, c.Pair,
					slices.Equal(e.IDs, c.Pair.IDs) && slices.Equal(e.TypeIDs, c.Pair.TypeIDs), err)
				text, err := tok.Decode(c.IDs, true)
				check(c.Text, text, c.Decoded, text == c.Decoded, err)
				text, err = tok.Decode(c.Pair.IDs, false)
				check(c.Text, text, c.PairDecoded, text == c.PairDecoded, err)
			}
			t.Logf("%d differences on %d lines", wrong, len(ref.Cases))
		})
	}
}

const tinyModel = `"model":{"type":"BPE","vocab":{"a":0,"b":1,"ab":2},"merges":["a b"]}`

func repeatStep(step string, n int) string {
	return `{"type":"Sequence","normalizers":[` + strings.Repeat(step+",", n-1) + step + `]}`
}

func TestReadRejectsInvalidFiles(t *testing.T) {
	with := func(field string) string { return "{" + field + "," + tinyModel + "}" }
	for want, file := range map[string]string{
		"unexpected end":       `{"model":{"vocab":{"a"`,
		"no vocabulary":        `{}`,
		"64 MiB":               strings.Repeat(" ", 64<<20+1),
		"2097152 values":       `{"added_tokens":[` + strings.Repeat("{},", 1<<21+1),
		"1024 values":          with(`"normalizer":` + repeatStep("{}", 2000)),
		"33 steps":             with(`"normalizer":` + repeatStep(`{"type":"NFC"}`, 33)),
		"ID 2000000":           with(`"added_tokens":[{"id":2000000,"content":"x"}]`),
		`"UnicodeScripts"`:     with(`"pre_tokenizer":{"type":"UnicodeScripts"}`),
		"unsupported pattern":  with(`"normalizer":{"type":"Replace","pattern":{"Regex":"(?<=a)"}}`),
		"65 bytes":             with(`"decoder":{"type":"Replace","content":"` + strings.Repeat("x", 65) + `"}`),
		"map is truncated":     with(`"normalizer":{"type":"Precompiled","precompiled_charsmap":"/////w=="}`),
		"tokens [9]":           with(`"post_processor":{"type":"BertProcessing","cls":["x",9],"sep":["a",0]}`),
		"item 0":               with(`"post_processor":{"type":"TemplateProcessing","single":[{}]}`),
		`"WordLevel"`:          `{"model":{"type":"WordLevel","vocab":{"a":0}}}`,
		"merge 0":              `{"model":{"vocab":{"a":0},"merges":["a a"]}}`,
		"unk_id":               `{"model":{"vocab":[["a",0]],"unk_id":1}}`,
		"a token with a score": `{"model":{"vocab":[["a"]]}}`,
	} {
		_, err := hftokenizer.Read(strings.NewReader(file))
		if !errors.Is(err, hftokenizer.ErrFormat) || !strings.Contains(err.Error(), want) {
			t.Errorf("Read = %v, want %q", err, want)
		}
	}
}

func TestEncodeErrors(t *testing.T) {
	doubling := repeatStep(`{"type":"Replace","pattern":{"String":"c"},"content":"cccc"}`, 32)
	for want, file := range map[string]string{
		"expands a text": `{"normalizer":` + doubling + "," + tinyModel + "}",
		`neither "c"`:    `{"model":{"vocab":[["a",0]]}}`,
		"2 special tokens": `{"post_processor":{"type":"BertProcessing","cls":["a",0],"sep":["a",0]},` +
			tinyModel + "}",
	} {
		tok, err := hftokenizer.Read(strings.NewReader(file))
		if err == nil {
			_, err = tok.Encode("ac", 1)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Encode = %v, want %q", err, want)
		}
	}
}

func TestLookup(t *testing.T) {
	tok, err := hftokenizer.Read(strings.NewReader(`{"added_tokens":[{"id":5,"content":"[PAD]"}],` + tinyModel + "}"))
	if err != nil {
		t.Fatal(err)
	}
	if id, ok := tok.ID("[PAD]"); id != 5 || !ok || tok.Size() != 6 {
		t.Errorf("[PAD] has ID %d (%v) of %d", id, ok, tok.Size())
	}
}

// FuzzRead runs untrusted tokenizers on untrusted text.
func FuzzRead(f *testing.F) {
	for _, ref := range references(f) {
		f.Add([]byte(ref.Tokenizer), "The <mask> Ａ\u0301 mesh\xe4\xb8 12")
	}
	f.Fuzz(func(t *testing.T, file []byte, text string) {
		tok, err := hftokenizer.Read(bytes.NewReader(file))
		if err != nil {
			return
		}
		e, _ := tok.EncodePair(text, text, 40)
		outside := func(id int32) bool { return id < 0 || int(id) >= tok.Size() }
		if len(e.IDs) > 40 || len(e.IDs) != len(e.TypeIDs) || slices.ContainsFunc(e.IDs, outside) {
			t.Errorf("%+v with %d tokens", e, tok.Size())
		}
		_, _ = tok.Decode(append(e.IDs, -1, 1<<30), false) // Only a panic is a failure.
	})
}
