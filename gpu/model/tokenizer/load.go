package tokenizer

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/subword"
)

// Read reads a llama2.c tokenizer file with n tokens.
func Read(r io.Reader, n int) (*Tokenizer, error) {
	br := bufio.NewReader(r)
	var longest int32
	if err := binary.Read(br, binary.LittleEndian, &longest); err != nil {
		return nil, fmt.Errorf("tokenizer: %w: %v", gguf.ErrFormat, err)
	}
	t := &Tokenizer{Begin: 1, End: 1, stopTokens: []int32{1}, ids: map[string]int32{}}
	var head [8]byte
	for i := range n {
		if _, err := io.ReadFull(br, head[:]); err != nil {
			return nil, fmt.Errorf("tokenizer: %w: the file ends at token %d of %d: %v", gguf.ErrFormat, i, n, err)
		}
		var score float32
		var size int32
		binary.Decode(head[:], binary.LittleEndian, &score)
		binary.Decode(head[4:], binary.LittleEndian, &size)
		if size < 0 || size > 1<<16 {
			return nil, fmt.Errorf("tokenizer: %w: token %d has invalid length %d", gguf.ErrFormat, i, size)
		}
		piece := make([]byte, size)
		if _, err := io.ReadFull(br, piece); err != nil {
			return nil, fmt.Errorf("tokenizer: %w: token %d: %v", gguf.ErrFormat, i, err)
		}
		t.add(string(piece))
		t.scores = append(t.scores, score)
	}
	for b := range int32(256) {
		t.bytes = append(t.bytes, min(b+3, int32(n)-1)) // The byte tokens follow three control tokens.
	}
	t.decodeByteTokens()
	_, t.addSpacePrefix = t.ids[" "]
	return t, nil
}

// add assigns the next token ID to a piece. If pieces repeat, text is encoded with the first ID.
func (t *Tokenizer) add(piece string) {
	if _, ok := t.ids[piece]; !ok {
		t.ids[piece] = int32(len(t.pieces))
	}
	t.pieces = append(t.pieces, piece)
}

// decodeByteTokens replaces pieces such as <0x0A> with the byte that they stand for.
func (t *Tokenizer) decodeByteTokens() {
	for i, p := range t.pieces {
		if len(p) == 6 && p[:3] == "<0x" && p[5] == '>' {
			if b, err := strconv.ParseUint(p[3:5], 16, 8); err == nil {
				t.pieces[i] = string([]byte{byte(b)})
			}
		}
	}
}

// These are the GGUF token types.
const (
	unknownKind = 2
	controlKind = 3
	userKind    = 4
)

// FromGGUF returns the tokenizer in a GGUF file, which must have n tokens.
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
		return nil, fmt.Errorf("tokenizer: %w: it has %d tokens, but the model has %d", gguf.ErrFormat, len(pieces), n)
	}
	t := &Tokenizer{Begin: None, End: None, ids: make(map[string]int32, n)}
	t.tokenTypes, _ = f.Values["tokenizer.ggml.token_type"].([]int64)
	t.Template, _ = f.Values["tokenizer.chat_template"].(string)
	t.ToolTemplate, _ = f.Values["tokenizer.chat_template.tool_use"].(string)
	switch kind {
	case "llama":
		err = t.loadSentencePiece(f, pieces)
	case "gpt2":
		err = cmp.Or(t.loadMerges(f, pieces), t.loadByteLevelBPE(f, pieces))
	case "gemma4": // This is SentencePiece's alphabet with a list of merges.
		err = cmp.Or(t.loadMerges(f, pieces), t.loadSentencePiece(f, pieces))
		t.addSpacePrefix = false
	default:
		err = fmt.Errorf("tokenizer: %w: its type is %q, want llama, gpt2 or gemma4", gguf.ErrFormat, kind)
	}
	if err != nil {
		return nil, err
	}
	t.indexSpecialTokens(f)
	suppressed, _ := f.Values["tokenizer.ggml.suppress_tokens"].([]int64)
	for _, id := range suppressed {
		if id >= 0 && id < int64(n) { // A token outside the vocabulary cannot be generated anyway.
			t.Suppressed = append(t.Suppressed, int32(id))
		}
	}
	return t, t.readBoundaryTokens(f, kind)
}

// isSpecial reports whether a token is an unknown, control or user-defined token. Such tokens match text literally.
func (t *Tokenizer) isSpecial(id int) bool {
	return id < len(t.tokenTypes) && t.tokenTypes[id] >= unknownKind && t.tokenTypes[id] <= userKind
}

// stopPieces lists tokens that always end generation, even if the model file does not mark them as stop tokens.
var stopPieces = []string{
	"<|eot_id|>", "<|eom_id|>", "<|end_of_text|>", "<|im_end|>", "<|endoftext|>", "<|end|>", "<end_of_turn>",
	"<turn|>", "<|tool_response>", "<|return|>", "<|call|>",
}

// readBoundaryTokens finds the BOS, EOS and other stop tokens.
func (t *Tokenizer) readBoundaryTokens(f *gguf.File, kind string) error {
	_, harmony := t.ids["<|return|>"] // In the Harmony format, <|end|> separates the messages of one reply.
	for _, piece := range stopPieces {
		if id, ok := t.ids[piece]; ok && !(harmony && piece == "<|end|>") {
			t.stopTokens = append(t.stopTokens, id)
		}
	}
	for _, name := range []string{"bos", "eos", "eot", "eom"} {
		id, ok := f.Values["tokenizer.ggml."+name+"_token_id"].(int64)
		if !ok {
			continue
		}
		if id < 0 || id >= int64(len(t.pieces)) {
			return fmt.Errorf("tokenizer: %w: %s token %d is outside the vocabulary of %d",
				gguf.ErrFormat, name, id, len(t.pieces))
		}
		if name != "bos" || id < int64(len(t.tokenTypes)) && t.tokenTypes[id] == controlKind {
			t.stopTokens = append(t.stopTokens, int32(id))
		}
		if name == "bos" {
			t.bosText = t.pieces[id]
		}
		if name == "eos" {
			t.End = int32(id)
			t.AddsEnd, _ = f.Values["tokenizer.ggml.add_eos_token"].(bool)
		}
		add, present := f.Values["tokenizer.ggml.add_bos_token"].(bool)
		// Gemma 4 needs its BOS token, although some of its files say otherwise. Package huggingface gives its
		// tokenizer the type llama.
		isGemma4 := kind == "gemma4" || kind == "llama" && f.Values["general.architecture"] == "gemma4"
		if name == "bos" && (add || isGemma4 || !present && (kind == "llama" || t.ignoreMerges)) {
			t.Begin = int32(id)
		}
	}
	return nil
}

// indexSpecialTokens collects the tokens that match text literally.
func (t *Tokenizer) indexSpecialTokens(f *gguf.File) {
	for id, p := range t.pieces {
		if t.isSpecial(id) {
			t.special.Add(p)
		}
	}
	name, _ := f.Values["general.name"].(string)
	name = strings.ToLower(name)
	// Phi-3's special tokens strip the whitespace that follows them. The file has no flag for this, so detect Phi-3
	// by the model name.
	t.stripAfterSpecial = strings.Contains(name, "phi-3") || strings.Contains(name, "phi3")
}

func (t *Tokenizer) loadSentencePiece(f *gguf.File, pieces []string) error {
	scores, err := gguf.Get[[]float64](f, "tokenizer.ggml.scores")
	if err != nil {
		return err
	}
	if len(scores) != len(pieces) {
		return fmt.Errorf("tokenizer: %w: it has %d scores but %d tokens", gguf.ErrFormat, len(scores), len(pieces))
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
	t.decodeByteTokens()
	add, present := f.Values["tokenizer.ggml.add_space_prefix"].(bool)
	t.addSpacePrefix = add || !present
	return nil
}

// loadByteLevelBPE loads a byte-level BPE vocabulary. Tokens and merges stay in the file's byte-level encoding,
// because decoding all of them at the start of each job would be too slow.
func (t *Tokenizer) loadByteLevelBPE(f *gguf.File, pieces []string) error {
	name, _ := f.Values["tokenizer.ggml.pre"].(string)
	pre, ok := subword.PreTokenizers[name]
	if !ok {
		return fmt.Errorf("tokenizer: %w: its pre-tokenizer is %q, want one of %v",
			gguf.ErrFormat, name, slices.Sorted(maps.Keys(subword.PreTokenizers)))
	}
	if ignores, ok := f.Values["tokenizer.ggml.ignore_merges"].(bool); ok {
		pre.IgnoreMerges = ignores
	}
	t.ignoreMerges, t.pieces, t.byteDecoder = pre.IgnoreMerges, pieces, subword.NewByteDecoder()
	for _, pattern := range pre.Patterns {
		t.words = append(t.words, subword.MustCompile(pattern))
	}
	for id, piece := range slices.Backward(pieces) {
		t.ids[piece] = int32(id)
	}
	for _, name := range Bytes() {
		id, ok := t.ids[name]
		if !ok {
			id = None
		}
		t.bytes = append(t.bytes, id)
	}
	return nil
}

func (t *Tokenizer) loadMerges(f *gguf.File, pieces []string) error {
	merges, err := gguf.Get[[]string](f, "tokenizer.ggml.merges")
	if err != nil {
		return err
	}
	t.stored, t.ranks = pieces, make(map[string]int32, len(merges))
	for i, merge := range slices.Backward(merges) {
		t.ranks[merge] = int32(i)
	}
	return nil
}

// Bytes returns GPT-2's byte-level encoding of the 256 byte values: printable bytes stand for themselves, and the
// others map to code points from 256 on.
func Bytes() []string { return subword.ByteAlphabet() }
