package openai

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"idlemesh/cli/internal/serving/internal/unused"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/protocol"
)

const (
	maxBody       = 4 << 20                         // without the data of images
	maxWithImages = maxBody + MaxImageFileBytes/3*4 // Base64 has four bytes for three.
	maxChoices    = 128                             // over all prompts of a request
	maxN          = 16
	maxStops      = 256
)

// read decodes a JSON request body into the struct q and into each of the views, and refuses the fields that q lacks.
func (a API) read(w http.ResponseWriter, r *http.Request, q any, views ...any) error {
	unknown, err := decodeBody(w, r, q, views...)
	return cmp.Or(err, a.refuseUnused(unknown))
}

// decodeBody decodes a JSON request body into the struct q and into each of the views, and returns the names of the
// fields that q lacks.
func decodeBody(w http.ResponseWriter, r *http.Request, q any, views ...any) (unknown []string, _ error) {
	c := http.NewResponseController(w)
	_ = c.SetReadDeadline(time.Now().Add(time.Minute)) // httptest recorders do not support deadlines.
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxWithImages))
	if errors.As(err, new(*http.MaxBytesError)) || len(b) > maxBody && len(b)-imageBytes(b) > maxBody {
		return nil, &web.Error{
			Status: 413, Code: "request_too_large",
			Message: fmt.Sprintf("the request exceeds %d MiB, or %d MiB with its images; split it into smaller requests",
				maxBody>>20, maxWithImages>>20),
		}
	} else if err != nil {
		return nil, invalid("", "the body cannot be read: %v", err)
	}
	_ = c.SetReadDeadline(time.Time{})
	if !utf8.Valid(b) {
		return nil, invalid("", "the body is not valid UTF-8")
	}
	b = bytes.TrimPrefix(b, []byte("\ufeff"))
	for _, v := range append([]any{q}, views...) {
		if err := unmarshal(b, v); err != nil {
			return nil, err
		}
	}
	return withoutNeutral(unused.Fields(b, q), b), nil
}

// unmarshal decodes a request's body. Its error names the innermost member whose value has the wrong type.
func unmarshal(body []byte, v any) error {
	// With the legacy errors, a failure inside an UnmarshalJSON method would have no path.
	err := jsonv2.Unmarshal(body, v, json.DefaultOptionsV1(), json.ReportErrorsWithLegacySemantics(false))
	wrong, ok := errors.AsType[*jsonv2.SemanticError](err)
	if err == nil {
		return nil
	} else if !ok {
		return invalid("", "the body is not JSON: %v", err)
	}
	path := slices.Collect(wrong.JSONPointer.Tokens())
	value := strings.TrimSpace(kindName(wrong.JSONKind) + " " + string(wrong.JSONValue))
	if inner, ok := errors.AsType[*json.UnmarshalTypeError](wrong.Err); ok {
		path, value = append(path, strings.Split(inner.Field, ".")...), inner.Value
	}
	path = slices.DeleteFunc(path, func(step string) bool { return strings.Trim(step, "0123456789") == "" })
	if len(path) == 0 {
		return invalid("", "the body is a JSON %.40s, but must be an object", value)
	}
	return invalid(path[len(path)-1], "must not be a JSON %.40s; see /openapi.yaml", value)
}

func kindName(kind jsontext.Kind) string {
	switch kind {
	case jsontext.KindBeginObject:
		return "object"
	case jsontext.KindBeginArray:
		return "array"
	case jsontext.KindFalse, jsontext.KindTrue:
		return "bool"
	}
	return kind.String()
}

// imageBytes returns the size of the strings in a JSON text that look like base64 images. The rest has a lower limit,
// because small values take many times their size once they are decoded.
func imageBytes(body []byte) (n int) {
	var previous []byte
	for {
		var s []byte
		_, rest, opened := bytes.Cut(body, []byte(`"`))
		if !opened {
			return n
		}
		end := 0
		for ; end < len(rest) && rest[end] != '"'; end++ {
			if rest[end] == '\\' {
				end++
			}
		}
		s, body = rest[:min(end, len(rest))], rest[min(end+1, len(rest)):]
		if len(s) > 1<<10 && (string(previous) == "data" || bytes.HasPrefix(s, []byte("data:"))) {
			n += len(s)
		}
		previous = s
	}
}

// oneOrMany decodes either a list or a single value.
type oneOrMany[T any] []T

func (l *oneOrMany[T]) UnmarshalJSON(b []byte) error {
	var one T
	if err := json.Unmarshal(b, &one); string(b) != "null" && (err == nil || b[0] != '[') {
		*l = []T{one}
		return err
	}
	return json.Unmarshal(b, (*[]T)(l))
}

// A prompt is either text or a list of token IDs.
type prompt struct {
	text   string
	tokens []int32
}

func (p *prompt) UnmarshalJSON(b []byte) error {
	if b[0] == '[' {
		return json.Unmarshal(b, &p.tokens)
	}
	return json.Unmarshal(b, &p.text)
}

// The options type holds the fields that all requests for text share, as chat and text completions name them.
type options struct {
	N int `json:"n"`
	commonOptions
}

// The commonOptions type holds the options that every route accepts, even if its own API lacks them.
type commonOptions struct {
	Model         string            `json:"model"`
	MaxTokens     *int              `json:"max_tokens"`
	Seed          int64             `json:"seed"`
	Temperature   float32           `json:"temperature"`
	TopP          float32           `json:"top_p"`
	TopK          int               `json:"top_k"`
	Presence      float32           `json:"presence_penalty"`
	Frequency     float32           `json:"frequency_penalty"`
	Bias          map[int32]float32 `json:"logit_bias"`
	Stop          oneOrMany[string] `json:"stop"`
	Stream        bool              `json:"stream"`
	StreamOptions struct {
		Usage      bool `json:"include_usage"`
		Continuous bool `json:"continuous_usage_stats"`
	} `json:"stream_options"`
}

func defaults() options {
	return options{1, commonOptions{Seed: rand.Int64(), Temperature: 1, TopP: 1}}
}

func checkRange[T int | float32](param string, v, lo, hi T) error {
	if v < lo || v > hi {
		return invalid(param, "must be between %v and %v, not %v", lo, hi, v)
	}
	return nil
}

func (o options) check(prompts int) error {
	err := cmp.Or(checkRange("n", o.N, 1, min(maxN, maxChoices/prompts)),
		checkRange("temperature", o.Temperature, 0, 2), checkRange("top_p", o.TopP, 0, 1),
		checkRange("top_k", o.TopK, -1, 1<<20), checkRange("presence_penalty", o.Presence, -2, 2),
		checkRange("frequency_penalty", o.Frequency, -2, 2))
	for _, v := range o.Bias {
		err = cmp.Or(err, checkRange("logit_bias", v, -100, 100))
	}
	if o.MaxTokens != nil && *o.MaxTokens < 1 {
		return invalid("max_tokens", "must be at least 1")
	}
	if len(o.Stop) > maxStops || slices.ContainsFunc(o.Stop, func(s string) bool { return len(s) > 256 }) {
		return invalid("stop", "must have at most %d strings of at most 256 bytes each", maxStops)
	}
	return err
}

// The requests method returns o.N requests for each prompt, with distinct seeds.
func (o options) requests(prompts []protocol.Request) (all []protocol.Request) {
	for _, r := range prompts {
		if o.MaxTokens != nil {
			r.MaxTokens = *o.MaxTokens
		}
		for i := range uint64(o.N) {
			r.Sampling = protocol.Sampling{Seed: uint64(o.Seed) + i<<48, Temperature: o.Temperature,
				TopP: max(o.TopP, 1e-9), TopK: o.TopK,
				Presence: o.Presence, Frequency: o.Frequency, Bias: o.Bias}
			all = append(all, r)
		}
	}
	return all
}
