package openai

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// withoutEffect lists the fields that never change an answer, and so are accepted. An entry that starts with a dot
// matches the end of a path.
var withoutEffect = []string{
	// These concern accounts, billing, storage and logs.
	"user", "metadata", "client_metadata", "safety_identifier", "access_programs", "billing_policy", "diagnostics",
	"store", "storage_routing", "output_expires_after.anchor", "expires_after[anchor]", "?beta", "?api-version",

	// These concern speed, caches and transport.
	"service_tier", "speed", "server_timeout_minutes", "parameters.priority", "parameters.timeout", "prediction",
	"prompt_cache_key", "prompt_cache_retention", "prompt_cache_options", "cache_prompt", "cache_control",
	".cache_control", ".prompt_cache_breakpoint", "stream_options.include_obfuscation", ".eager_input_streaming",

	// These apply only to what never happens here: built-in tools, summaries, refusals, lossy images and signatures.
	"max_tool_calls", "reasoning.summary", "reasoning.generate_summary", "thinking.display", "fallbacks",
	"fallback_credit_token", "output_compression", "thinking.block_binding",
	"truncation",        // A prompt that is too long is refused either way.
	"chunking_strategy", // Its only plain value is auto.

	// These label a schema, which constrains the answer and is no part of the prompt.
	".json_schema.name", ".json_schema.description", "tools.output_schema",

	// These describe an earlier answer that a client sends back.
	"messages.weight", ".annotations", ".status", ".signature", ".logprobs", ".tool_calls.type", ".index", ".id",
	".source.type", ".source.media_type", ".parsed", ".parsed_arguments", ".caller", ".phase", ".encrypted_content",
	".citations", ".refusal", ".provider_specific_fields",
	"messages.content.data", // This is the ciphertext of a redacted_thinking block.
}

// neutralValues lists the fields that change an answer only with other values than these, which are in JSON.
var neutralValues = map[string][]string{
	"tools.defer_loading": {"false"}, "tools.async": {"false"}, "input.async": {"false"},
	"tools.allowed_callers": {`["direct"]`}, "messages.clear_at": {`"never"`},
	"reasoning.mode": {`"standard"`}, "reasoning.context": {`"auto"`, `"all_turns"`},
	"resumption": {`{"type":"disabled"}`}, "inference_geo": {`"global"`},
	"image":           {`{"context_compression":"auto"}`, `{"context_compression":"disabled"}`},
	"messages.images": {"[]"}, "messages.thinking_blocks": {"[]"}, // LiteLLM adds these.

	"background": {`"auto"`, `"opaque"`}, "moderation": {`"auto"`, `"low"`}, "quality": {`"auto"`, `"standard"`},
	"partial_images": {"0"},
}

// withoutNeutral removes the paths from a list whose values in a request's body are all among their neutralValues.
func withoutNeutral(paths []string, body []byte) []string {
	return slices.DeleteFunc(paths, func(path string) bool {
		neutral := neutralValues[path]
		return neutral != nil && allValuesIn(neutral, body, strings.Split(path, "."))
	})
}

// allValuesIn reports whether a JSON text has only the given values at a path, which may lead through lists.
func allValuesIn(values []string, text json.RawMessage, path []string) bool {
	if len(path) == 0 {
		var v any
		return isNull(text) || json.Unmarshal(text, &v) == nil && slices.Contains(values, string(encode(v)))
	}
	var objects []json.RawMessage
	if json.Unmarshal(text, &objects) != nil {
		objects = []json.RawMessage{text}
	}
	return !slices.ContainsFunc(objects, func(object json.RawMessage) bool {
		var members map[string]json.RawMessage
		_ = json.Unmarshal(object, &members) // What is no object has no members.
		return !allValuesIn(values, members[path[0]], path[1:])
	})
}

func hasNoEffect(path string) bool {
	return slices.ContainsFunc(withoutEffect, func(entry string) bool {
		return path == entry || entry[0] == '.' && strings.HasSuffix(path, entry)
	})
}

// refuseUnused refuses the first of the unused parts of a request that could have changed its answer.
func (a API) refuseUnused(names []string) error {
	for _, name := range names {
		if !hasNoEffect(name) && !slices.Contains(a.Ignore, name) {
			return invalid(fmt.Sprintf("%.200s", name),
				"is not supported here; correct or omit it, or have the server drop it with serve --ignore-field")
		}
	}
	return nil
}

// unusedValues returns the names of a form or a query that are not among the used ones, or that are repeated although
// only their first value is read. A name that ends in [] is a list.
func unusedValues(values url.Values, used ...string) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !slices.Contains(used, name) {
			names = append(names, name)
		} else if len(values[name]) > 1 && !strings.HasSuffix(name, "[]") {
			names = append(names, name+" (repeated)")
		}
	}
	return names
}

// queryParameters lists what the routes read from their URL. The other routes read nothing.
var queryParameters = map[string][]string{
	"GET /v1/files": {"after", "limit", "order", "purpose"}, "GET /v1/batches": {"after", "limit"},
}

func (a API) refuseUnusedQuery(r *http.Request) error {
	names := unusedValues(r.URL.Query(), queryParameters[r.Method+" "+r.URL.Path]...)
	for i := range names {
		names[i] = "?" + names[i]
	}
	return a.refuseUnused(names)
}
