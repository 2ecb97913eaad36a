package hftokenizer

import (
	"cmp"
	"fmt"
	"slices"

	"idlemesh/gpu/model/internal/tokenizerjson"
)

// An Encoding is the input of a model: token IDs, and for each the type ID that tells two texts apart.
type Encoding struct{ IDs, TypeIDs []int32 }

// Encode returns the tokens of a text with the model's special tokens around them. If limit is positive, the end of
// the text is dropped so that there are at most limit tokens in all.
func (t *Tokenizer) Encode(text string, limit int) (Encoding, error) {
	return t.encode(t.single, text, "", limit)
}

// EncodePair is like Encode for two texts, such as a query and a passage. It truncates the longer text first.
func (t *Tokenizer) EncodePair(first, second string, limit int) (Encoding, error) {
	return t.encode(t.pair, first, second, limit)
}

// A template lists the parts of an Encoding.
type template []templatePart

type templatePart struct {
	text   string  // A or B for an input text, and empty for special tokens
	ids    []int32 // the special tokens
	typeID int32
}

func (t *Tokenizer) encode(parts template, first, second string, limit int) (e Encoding, err error) {
	a, errA := t.Tokenize(first)
	b, errB := t.Tokenize(second)
	if err := cmp.Or(errA, errB); err != nil {
		return e, err
	}
	if limit > 0 {
		budget := limit
		for _, p := range parts {
			budget -= len(p.ids)
		}
		if budget < 0 {
			return e, fmt.Errorf("a limit of %d tokens is below the model's %d special tokens", limit, limit-budget)
		}
		a, b = truncate(a, b, budget)
	}
	for _, p := range parts {
		ids := p.ids
		switch p.text {
		case "A":
			ids = a
		case "B":
			ids = b
		}
		e.IDs, e.TypeIDs = append(e.IDs, ids...), append(e.TypeIDs, slices.Repeat([]int32{p.typeID}, len(ids))...)
	}
	return e, nil
}

// truncate shortens two texts to a total length. The shorter text keeps up to half of it, rounded down.
func truncate(a, b []int32, total int) ([]int32, []int32) {
	if len(a) > len(b) {
		b, a = truncate(b, a, total)
		return a, b
	}
	a = a[:min(len(a), total/2)]
	return a, b[:min(len(b), total-len(a))]
}

func (t *Tokenizer) buildTemplates(stage tokenizerjson.Stage) (err error) {
	a, b := templatePart{text: "A"}, templatePart{text: "B", typeID: 1}
	t.single, t.pair = template{a}, template{a, b}
	for _, s := range stage {
		cls, sep := specialPart(s.CLS), specialPart(s.SEP)
		switch s.Type {
		case "ByteLevel": // This step changes only offsets.
		case "BertProcessing":
			t.single, t.pair = template{cls, a, sep}, template{cls, a, sep, b, {ids: sep.ids, typeID: 1}}
		case "RobertaProcessing":
			t.single, t.pair = template{cls, a, sep}, template{cls, a, sep, sep, {text: "B"}, sep}
		case "TemplateProcessing":
			if t.single, err = newTemplate(s, s.Single); err == nil {
				t.pair, err = newTemplate(s, s.Pair)
			}
		default:
			err = errUnsupported
		}
		if err != nil {
			return fmt.Errorf("post-processor %.80q: %w", s.Type, err)
		}
	}
	for _, p := range slices.Concat(t.single, t.pair) {
		if slices.ContainsFunc(p.ids, func(id int32) bool { return id < 0 || int(id) >= len(t.tokens) }) {
			return fmt.Errorf("the post-processor adds the tokens %d, outside the vocabulary", p.ids)
		}
	}
	return nil
}

// specialPart converts a token and its ID. An invalid ID becomes -1, which the caller rejects.
func specialPart(token [2]any) templatePart {
	id, ok := token[1].(float64)
	if !ok || id < 0 || id >= tokenizerjson.MaxTokens {
		id = -1
	}
	return templatePart{ids: []int32{int32(id)}}
}

func newTemplate(s tokenizerjson.Step, items []tokenizerjson.TemplateItem) (parts template, err error) {
	unused := map[string]bool{"A": true, "B": true}
	for i, item := range items {
		switch text, token := item.Sequence, item.SpecialToken; {
		case text != nil && unused[text.ID]:
			parts, unused[text.ID] = append(parts, templatePart{text: text.ID, typeID: text.TypeID}), false
		case token != nil && s.SpecialTokens[token.ID].IDs != nil:
			parts = append(parts, templatePart{ids: s.SpecialTokens[token.ID].IDs, typeID: token.TypeID})
		default:
			return nil, fmt.Errorf("item %d of the template is undefined or repeats a text", i)
		}
	}
	return parts, nil
}
