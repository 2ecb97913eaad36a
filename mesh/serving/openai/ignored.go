package openai

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

const (
	ignoredHeader = "Idlemesh-Ignored"
	// These limits keep the header within what proxies accept.
	maxIgnored, maxIgnoredBytes = 16, 200
)

// withoutEffect lists the fields that never change an answer, and so are not worth reporting. An entry that starts
// with a dot matches the end of a path. Those describe an earlier answer that a client sends back, or label a schema.
var withoutEffect = []string{
	"user", "metadata", "store", "service_tier", "safety_identifier", "prompt_cache_key", "prompt_cache_retention",
	"prompt_cache_options", "cache_control", "cache_prompt", "prediction", "output_expires_after.anchor",

	".cache_control", ".annotations", ".status", ".signature", ".logprobs", ".tool_calls.type", ".tool_calls.index",
	".source.type", ".source.media_type", ".json_schema.name",
}

func hasNoEffect(path string) bool {
	return slices.ContainsFunc(withoutEffect, func(entry string) bool {
		return path == entry || entry[0] == '.' && strings.HasSuffix(path, entry)
	})
}

// reportIgnored names parts of a request that were not used, in a header of the response. Every route reports through
// it, before it writes its body.
func reportIgnored(w http.ResponseWriter, names []string) {
	for _, name := range names {
		listed := w.Header().Values(ignoredHeader)
		quoted := strconv.QuoteToASCII(name[:min(len(name), maxIgnoredBytes)])
		switch {
		case hasNoEffect(name) || slices.Contains(listed, quoted):
		case len(listed) < maxIgnored:
			w.Header().Add(ignoredHeader, quoted)
		case len(listed) == maxIgnored:
			w.Header().Add(ignoredHeader, `"and more"`)
		}
	}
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

func reportUnusedQuery(w http.ResponseWriter, r *http.Request) {
	names := unusedValues(r.URL.Query(), queryParameters[r.Method+" "+r.URL.Path]...)
	for i := range names {
		names[i] = "?" + names[i]
	}
	reportIgnored(w, names)
}
