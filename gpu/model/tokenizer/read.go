package tokenizer

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"idlemesh/gpu/model/gguf"
)

// Read reads the n pieces of a vocabulary of llama2.c.
func Read(r io.Reader, n int) (*Tokenizer, error) {
	br := bufio.NewReader(r)
	var longest int32
	if err := binary.Read(br, binary.LittleEndian, &longest); err != nil {
		return nil, fmt.Errorf("tokenizer: %w: %v", gguf.ErrFormat, err)
	}
	t := &Tokenizer{Begin: 1, End: 1, ends: []int32{1}, ids: map[string]int32{}}
	var head [8]byte
	for i := range n {
		if _, err := io.ReadFull(br, head[:]); err != nil {
			return nil, fmt.Errorf("tokenizer: %w: it ends at piece %d of the model's %d: %v", gguf.ErrFormat, i, n, err)
		}
		var score float32
		var size int32
		binary.Decode(head[:], binary.LittleEndian, &score)
		binary.Decode(head[4:], binary.LittleEndian, &size)
		if size < 0 || size > 1<<16 {
			return nil, fmt.Errorf("tokenizer: %w: piece %d has %d bytes", gguf.ErrFormat, i, size)
		}
		piece := make([]byte, size)
		if _, err := io.ReadFull(br, piece); err != nil {
			return nil, fmt.Errorf("tokenizer: %w: piece %d: %v", gguf.ErrFormat, i, err)
		}
		t.add(string(piece))
		t.scores = append(t.scores, score)
	}
	for b := range int32(256) {
		t.bytes = append(t.bytes, min(b+3, int32(n)-1)) // they stand behind three control pieces
	}
	t.nameBytes()
	_, t.spaced = t.ids[" "]
	return t, nil
}

// add gives a piece the next token. Of equal pieces text becomes the first.
func (t *Tokenizer) add(piece string) {
	if _, ok := t.ids[piece]; !ok {
		t.ids[piece] = int32(len(t.pieces))
	}
	t.pieces = append(t.pieces, piece)
}

// nameBytes replaces names such as <0x0A> by the bytes that they stand for.
func (t *Tokenizer) nameBytes() {
	for i, p := range t.pieces {
		if len(p) == 6 && p[:3] == "<0x" && p[5] == '>' {
			if b, err := strconv.ParseUint(p[3:5], 16, 8); err == nil {
				t.pieces[i] = string([]byte{byte(b)})
			}
		}
	}
}

// Kinds of pieces in GGUF files.
const (
	unknownKind = 2
	controlKind = 3
	userKind    = 4
)

// Of returns the vocabulary in a model's file, which must have n pieces.
func FromGGUF(f *gguf.File, n int) (*Tokenizer, error) {
	kind, err := gguf.Get[string](f, "tokenizer.ggml.model")
	if err != nil {
		return nil, err
	}
	pieces, err := gguf.Get[[]string](f, "tokenizer.ggml.tokens")
	if err != nil {
		return nil, err
	}
	if len(pieces) != n {
		return nil, fmt.Errorf("tokenizer: %w: %d pieces for a model of %d", gguf.ErrFormat, len(pieces), n)
	}
	t := &Tokenizer{Begin: None, End: None, ids: make(map[string]int32, n)}
	t.kinds, _ = f.Values["tokenizer.ggml.token_type"].([]int64)
	t.Template, _ = f.Values["tokenizer.chat_template"].(string)
	switch kind {
	case "llama":
		err = t.likeSentencePiece(f, pieces)
	case "gpt2":
		err = t.ofBytes(f, pieces)
	default:
		err = fmt.Errorf("tokenizer: %w: of kind %q, want llama or gpt2", gguf.ErrFormat, kind)
	}
	if err != nil {
		return nil, err
	}
	t.findMarks(f)
	return t, t.border(f, kind)
}

// named reports whether text may name a piece, which then stands in the file as it is.
func (t *Tokenizer) named(id int) bool {
	return id < len(t.kinds) && t.kinds[id] >= unknownKind && t.kinds[id] <= userKind
}

// endings end a text or a turn, also where the file does not say so.
var endings = []string{"<|eot_id|>", "<|eom_id|>", "<|end_of_text|>", "<|im_end|>", "<|endoftext|>", "<|end|>", "<end_of_turn>"}

// border finds the tokens that begin and end texts.
func (t *Tokenizer) border(f *gguf.File, kind string) error {
	for _, piece := range endings {
		if id, ok := t.ids[piece]; ok {
			t.ends = append(t.ends, id)
		}
	}
	for _, name := range []string{"bos", "eos", "eot", "eom"} {
		id, ok := f.Values["tokenizer.ggml."+name+"_token_id"].(int64)
		if !ok {
			continue
		}
		if id < 0 || id >= int64(len(t.pieces)) {
			return fmt.Errorf("tokenizer: %w: %s is token %d of %d", gguf.ErrFormat, name, id, len(t.pieces))
		}
		if name != "bos" || id < int64(len(t.kinds)) && t.kinds[id] == controlKind {
			t.ends = append(t.ends, int32(id))
		}
		if name == "bos" {
			t.begin = t.pieces[id]
		}
		if name == "eos" {
			t.End = int32(id)
			t.AddsEnd, _ = f.Values["tokenizer.ggml.add_eos_token"].(bool)
		}
		add, said := f.Values["tokenizer.ggml.add_bos_token"].(bool)
		if name == "bos" && (add || !said && (kind == "llama" || t.whole)) {
			t.Begin = int32(id)
		}
	}
	return nil
}

// findMarks lists the pieces that text may name.
func (t *Tokenizer) findMarks(f *gguf.File) {
	for id, p := range t.pieces {
		if t.named(id) && p != "" {
			t.marks[p[0]] = append(t.marks[p[0]], p)
		}
	}
	name, _ := f.Values["general.name"].(string)
	name = strings.ToLower(name)
	t.strips = strings.Contains(name, "phi-3") || strings.Contains(name, "phi3") // files say it in no other way
}

func (t *Tokenizer) likeSentencePiece(f *gguf.File, pieces []string) error {
	scores, err := gguf.Get[[]float64](f, "tokenizer.ggml.scores")
	if err != nil {
		return err
	}
	if len(scores) != len(pieces) {
		return fmt.Errorf("tokenizer: %w: %d scores for %d pieces", gguf.ErrFormat, len(scores), len(pieces))
	}
	for i, p := range pieces {
		p = strings.ReplaceAll(p, "▁", " ")
		t.add(p)
		t.scores = append(t.scores, float32(scores[i]))
	}
	unknown := int32(None)
	if id, ok := f.Values["tokenizer.ggml.unknown_token_id"].(int64); ok && id >= 0 && id < int64(len(pieces)) {
		unknown = int32(id)
	}
	for b := range 256 {
		id, ok := t.ids[fmt.Sprintf("<0x%02X>", b)]
		if !ok {
			id = unknown
		}
		t.bytes = append(t.bytes, id)
	}
	t.nameBytes()
	add, said := f.Values["tokenizer.ggml.add_space_prefix"].(bool)
	t.spaced = add || !said
	return nil
}

// Words of text in which bytes are joined. S stands for spaces, U and W for letters that may be upper and lower case.
const (
	shortForms = `(?i:'s|'t|'re|'ve|'m|'ll|'d)`
	lead       = `[^\r\n\p{L}\p{N}]?`
	spaces     = `|[S]*[\r\n]+|[S]+`
	signs      = `| ?[^S\p{L}\p{N}]+[\r\n]*` + spaces
	slashes    = `| ?[^S\p{L}\p{N}]+[\r\n/]*` + spaces
	cased      = `(?:` + lead + `U*W+|` + lead + `U+W*)`

	qwenWords  = shortForms + `|` + lead + `\p{L}+|\p{N}` + signs
	smolWords  = `'s|'t|'re|'ve|'m|'ll|'d| ?\p{L}+|\p{N}| ?[^S\p{L}\p{N}]+|[S]+`
	llamaWords = shortForms + `|` + lead + `\p{L}+|\p{N}{1,3}` + signs
)

// cuts are the ways to cut text, by the name that files give them.
var cuts = map[string]struct {
	words string
	whole bool // it has pieces that no merges lead to
}{
	"qwen2": {qwenWords, false}, "deepseek-r1-qwen": {qwenWords, false},
	"llama-bpe": {llamaWords, true}, "llama3": {llamaWords, true}, "llama-v3": {llamaWords, true},
	"dbrx": {llamaWords, false}, "smaug-bpe": {llamaWords, false},
	"smollm": {smolWords, false}, "starcoder": {smolWords, false}, "refact": {smolWords, false},
	"tekken": {cased + `|\p{N}` + slashes, true},
	"gpt-4o": {cased + shortForms + `?|\p{N}{1,3}` + slashes, false},
}

// expression finds the first word of a text.
func expression(words string) *regexp.Regexp {
	const caseless = `\p{Lm}\p{Lo}\p{M}]`
	return regexp.MustCompile(strings.NewReplacer("S", `\s\v\x{85}\p{Z}`, "U", `[\p{Lu}\p{Lt}`+caseless, "W", `[\p{Ll}`+caseless).Replace(`^(?:` + words + `)`))
}

// ofBytes keeps pieces and merges as the file spells them: there are too many to convert for each job.
func (t *Tokenizer) ofBytes(f *gguf.File, pieces []string) error {
	merges, err := gguf.Get[[]string](f, "tokenizer.ggml.merges")
	if err != nil {
		return err
	}
	name, _ := f.Values["tokenizer.ggml.pre"].(string)
	cut, ok := cuts[name]
	if !ok {
		return fmt.Errorf("tokenizer: %w: it cuts text as %q does, want one of %v", gguf.ErrFormat, name, slices.Sorted(maps.Keys(cuts)))
	}
	t.words, t.whole, t.pieces, t.spelled = expression(cut.words), cut.whole, pieces, map[rune]byte{}
	t.digits = cut.words == smolWords
	for id := len(pieces) - 1; id >= 0; id-- {
		t.ids[pieces[id]] = int32(id)
	}
	for b, name := range Bytes() {
		id, ok := t.ids[name]
		if !ok {
			id = None
		}
		r, _ := utf8.DecodeRuneInString(name)
		t.bytes, t.spelled[r] = append(t.bytes, id), byte(b)
	}
	t.ranks = make(map[string]int32, len(merges))
	for i := len(merges) - 1; i >= 0; i-- {
		t.ranks[merges[i]] = int32(i)
	}
	return nil
}

// Bytes returns the pieces of a vocabulary of the 256 bytes, as files of the kind gpt2 spell
// them: those that can be printed as themselves, the others as characters from 256 on.
func Bytes() []string {
	var names []string
	next := rune(256)
	for b := range rune(256) {
		if b >= '!' && b <= '~' || b >= '¡' && b <= '¬' || b >= '®' && b <= 'ÿ' {
			names = append(names, string(b))
			continue
		}
		names = append(names, string(next))
		next++
	}
	return names
}

func spell(spelled map[rune]byte, piece string) string {
	var b []byte
	for _, r := range piece {
		if c, ok := spelled[r]; ok {
			b = append(b, c)
		} else {
			b = append(b, string(r)...)
		}
	}
	return string(b)
}
