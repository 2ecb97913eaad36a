package openai

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// withoutEffect lists the fields that never change an answer, and so are accepted. An entry that starts
// with a dot matches the end of a path. Those describe an earlier answer that a client sends back, or label a schema.
var withoutEffect = []string{
	"user", "metadata", "store", "service_tier", "safety_identifier", "prompt_cache_key", "prompt_cache_retention",
	"prompt_cache_options", "cache_control", "cache_prompt", "prediction", "output_expires_after.anchor",
	"client_metadata", "expires_after[anchor]", "stream_options.include_obfuscation", "parameters.priority",
	"parameters.timeout", "messages.weight", "?beta", "?api-version",

	".cache_control", ".annotations", ".status", ".signature", ".logprobs", ".tool_calls.type", ".tool_calls.index",
	".source.type", ".source.media_type", ".json_schema.name", ".id", ".parsed", ".parsed_arguments", ".caller",
	".phase", ".encrypted_content", ".citations", ".refusal", "reasoning.summary", "thinking.display",
	".eager_input_streaming",

	"truncation", // A prompt that is too long is refused either way.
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
