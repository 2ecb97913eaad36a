package tokenizerjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
)

// A Stage holds the steps of a normaliser, pre-tokenizer, post-processor or decoder, with sequences flattened.
type Stage []Step

// A Step has the fields of every type of step. A nil pointer means that the type's default applies.
type Step struct {
	Type string

	// Replace and Split.
	Pattern  struct{ String, Regex string }
	Content  string
	Behavior string
	Invert   bool

	// Normalisers.
	CleanText    bool   `json:"clean_text"`
	ChineseChars bool   `json:"handle_chinese_chars"`
	StripAccents *bool  `json:"strip_accents"`
	StripLeft    bool   `json:"strip_left"`
	StripRight   bool   `json:"strip_right"`
	CharsMap     []byte `json:"precompiled_charsmap"`
	Lowercase    bool
	Prepend      string

	// Pre-tokenizers.
	AddPrefixSpace   *bool  `json:"add_prefix_space"`
	UseRegex         *bool  `json:"use_regex"`
	PrependScheme    string `json:"prepend_scheme"`
	IndividualDigits bool   `json:"individual_digits"`
	Split            *bool
	Replacement      string
	Delimiter        string

	// Post-processors. CLS and SEP each hold a token and its ID.
	Single, Pair  []TemplateItem
	SpecialTokens map[string]struct{ IDs []int32 } `json:"special_tokens"`
	CLS, SEP      [2]any

	// Decoders.
	Prefix, Suffix string
	Cleanup        bool
	Start, Stop    int

	// A Sequence has one of these lists.
	Normalizers, PreTokenizers, Processors, Decoders []Step
}

// A TemplateItem is either a special token or the place of an input text, whose ID is A or B.
type TemplateItem struct{ SpecialToken, Sequence *TemplateRef }

// A TemplateRef names a token or an input text, and gives its type ID.
type TemplateRef struct {
	ID     string
	TypeID int32 `json:"type_id"`
}

// UnmarshalJSON reads one step, a Sequence of them, or null.
func (s *Stage) UnmarshalJSON(b []byte) error {
	if len(b) > maxStageSize || bytes.Count(b, []byte(",")) > maxStageValues {
		return fmt.Errorf("a stage exceeds the limit of %d bytes or %d values", maxStageSize, maxStageValues)
	}
	var step *Step
	if err := json.Unmarshal(b, &step); err != nil || step == nil {
		return err
	}
	s.add(step)
	if len(*s) > maxSteps {
		return fmt.Errorf("a stage of %d steps exceeds the limit of %d", len(*s), maxSteps)
	}
	return nil
}

func (s *Stage) add(step *Step) {
	if step.Type != "Sequence" {
		*s = append(*s, *step)
		return
	}
	for _, inner := range slices.Concat(step.Normalizers, step.PreTokenizers, step.Processors, step.Decoders) {
		s.add(&inner)
	}
}

// Regex returns the pattern of a Replace or Split step as a regular expression.
func (s Step) Regex() string { return cmp.Or(s.Pattern.Regex, regexp.QuoteMeta(s.Pattern.String)) }

// Scheme returns when a Metaspace step prepends its replacement: always, first or never.
func (s Step) Scheme() string {
	if !On(s.AddPrefixSpace) {
		return "never"
	}
	return cmp.Or(s.PrependScheme, "always")
}

// On returns the value of an option that is true by default.
func On(option *bool) bool { return option == nil || *option }
