package openai

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"idlemesh/cli/internal/serving/internal/output"
)

const (
	usePenalties = "use frequency_penalty or presence_penalty"
	useTopP      = "use temperature, top_p or top_k"
	useSchema    = "use a JSON schema or guided_regex"
	omit         = "omit it"
)

// unsupported lists the fields of OpenAI, Anthropic, vLLM and llama.cpp that would change the answer, each with its
// advice and then the values that change nothing. Unless a route has such a field, any other value is refused.
var unsupported = map[string][]string{
	"min_p": {useTopP, "0"}, "typical_p": {useTopP, "1"}, "top_a": {useTopP, "0"}, "tfs_z": {useTopP, "1"},
	"top_n_sigma": {useTopP, "-1"}, "mirostat": {useTopP, "0"}, "dynatemp_range": {useTopP, "0"},
	"xtc_probability": {useTopP, "0"}, "samplers": {useTopP}, "use_beam_search": {useTopP},

	"repetition_penalty": {usePenalties, "1"}, "repeat_penalty": {usePenalties, "1"},
	"dry_multiplier": {usePenalties, "0"}, "length_penalty": {usePenalties, "1"},
	"no_repeat_ngram_size": {usePenalties, "0"},

	"grammar": {useSchema}, "guided_grammar": {useSchema}, "structured_outputs": {useSchema},
	"json_schema":     {"use response_format"},
	"response_format": {"use this route's own field for a format", `{"type":"text"}`},

	"min_tokens": {omit, "0"}, "ignore_eos": {"give the EOS token a logit_bias of -100"},
	"stop_token_ids":             {"use stop"},
	"include_stop_str_in_output": {omit}, "bad_words": {"use logit_bias"}, "allowed_token_ids": {"use logit_bias"},
	"truncate_prompt_tokens": {"shorten the prompt"}, "prompt_logprobs": {omit}, "n_predict": {"use max_tokens", "-1"},
	"n": {"send several requests", "1"}, "best_of": {"request n choices with logprobs and select one", "1"},
	"echo": {omit}, "chat_template": {"add the model with that template"}, "documents": {"put them in a message"},
	"lora": {"add the model with --adapter"}, "enable_thinking": {"put it in chat_template_kwargs", "true"},
	"think": {"use reasoning_effort", "true"}, "thinking": {"use reasoning_effort"}, "tools": {"use a chat route"},

	"modalities": {"only text is supported", `["text"]`}, "audio": {"only text is supported"},
	"verbosity": {"ask for it in the prompt", `"medium"`}, "web_search_options": {omit}, "moderation": {omit},
	"background": {"use /v1/batches"}, "conversation": {"use previous_response_id"},
	"container": {omit}, "mcp_servers": {"use function tools"},
	"context_management": {
		"shorten the conversation yourself", `{"edits":[]}`, `{"edits":[{"keep":"all","type":"clear_thinking_20251015"}]}`,
		`{"edits":[{"keep":{"type":"all"},"type":"clear_thinking_20251015"}]}`,
	},
}

func isNull(v json.RawMessage) bool { return len(v) == 0 || string(v) == "null" }

// readFields decodes the JSON body of a request for text into the struct q, and refuses the fields that q lacks. A
// field that is listed as unsupported may have a neutral value.
func (a API) readFields(w http.ResponseWriter, r *http.Request, q any) error {
	var fields map[string]json.RawMessage
	unknown, err := decodeBody(w, r, q, &fields)
	if err != nil {
		return err
	}
	for _, f := range reflect.VisibleFields(reflect.TypeOf(q).Elem()) {
		delete(fields, f.Tag.Get("json"))
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if rule := unsupported[name]; rule != nil && !isNeutral(name, fields[name], rule[1:]) &&
			!slices.Contains(a.Ignore, name) {
			return invalid(name, "is not supported; %s", rule[0])
		}
	}
	return a.refuseUnused(slices.DeleteFunc(unknown, func(name string) bool { return unsupported[name] != nil }))
}

func isNeutral(name string, value json.RawMessage, neutral []string) bool {
	var v any
	if json.Unmarshal(value, &v) != nil {
		return false
	}
	text := string(encode(v))
	switch text {
	case "false": // False switches a feature off, but thinking is on by default.
		return name != "enable_thinking" && name != "think" && name != "thinking"
	case "{}": // These two ask for a search with default options, and for any JSON.
		return name != "web_search_options" && name != "json_schema"
	}
	return slices.Contains(neutral, text) || slices.Contains([]string{"null", "[]", `""`}, text)
}

// The guided type holds the fields that constrain chat and text completions, as OpenAI and vLLM name them.
type guided struct {
	Format struct {
		Type       string          `json:"type"`
		Schema     json.RawMessage `json:"schema"`
		JSONSchema schemaFormat    `json:"json_schema"`
	} `json:"response_format"`
	JSON   json.RawMessage `json:"guided_json"`
	Regex  string          `json:"guided_regex"`
	Choice []string        `json:"guided_choice"`
}

type schemaFormat struct {
	Type   string          `json:"type"`
	Schema json.RawMessage `json:"schema"`
	Strict bool            `json:"strict"`
}

func (f schemaFormat) format(param string) (answerFormat, error) {
	switch {
	case f.Type == "" || f.Type == "text":
		return answerFormat{}, nil
	case (f.Type == "json_schema" || f.Type == "json_object") && !isNull(f.Schema):
		return answerFormat{param: param, schema: f.Schema, strict: f.Strict}, nil
	case f.Type == "json_object":
		return answerFormat{param: param, schema: []byte(`{"type":"object"}`)}, nil
	}
	return answerFormat{}, invalid(param, "the type must be text, json_object, or json_schema with a schema")
}

func (q guided) format() (answerFormat, error) {
	f := q.Format.JSONSchema
	f.Type = q.Format.Type
	if isNull(f.Schema) {
		f.Schema = q.Format.Schema
	}
	chosen, err := f.format("response_format")
	use := func(other answerFormat) {
		if chosen.param != "" {
			err = cmp.Or(err, invalid(other.param, "cannot be combined with %s", chosen.param))
		}
		chosen = other
	}
	if !isNull(q.JSON) {
		use(answerFormat{param: "guided_json", schema: output.Unquote(q.JSON), strict: true})
	}
	if q.Regex != "" {
		use(answerFormat{param: "guided_regex", pattern: q.Regex})
	}
	if len(q.Choice) > 0 {
		patterns := make([]string, len(q.Choice))
		for i, text := range q.Choice {
			patterns[i] = regexp.QuoteMeta(text)
		}
		use(answerFormat{param: "guided_choice", pattern: "(?:" + strings.Join(patterns, "|") + ")"})
	}
	return chosen, err
}
