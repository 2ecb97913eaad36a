package openai

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/serving/catalogue"
)

type chatRequest struct {
	options
	toolOptions
	Messages            []message `json:"messages"`
	MaxCompletionTokens *int      `json:"max_completion_tokens"`
	Logprobs            bool      `json:"logprobs"`
	TopLogprobs         int       `json:"top_logprobs"`
	Format              struct {
		Type       string `json:"type"`
		JSONSchema struct {
			Schema json.RawMessage `json:"schema"`
		} `json:"json_schema"`
	} `json:"response_format"`
}

type message struct {
	Role       string     `json:"role"`
	Content    any        `json:"content"`
	Name       string     `json:"name,omitempty"`
	ToolCalls  []toolCall `json:"tool_calls,omitempty"`
	ToolCallID string     `json:"tool_call_id,omitempty"`
}

func (a API) chat(w http.ResponseWriter, r *http.Request) error {
	q := chatRequest{options: defaults(), toolOptions: toolOptions{Parallel: true}}
	if err := read(w, r, &q); err != nil {
		return err
	}
	model, err := a.modelFor(r, q.Model, catalogue.Generation)
	if err != nil {
		return err
	}
	request, err := q.request()
	if err != nil {
		return err
	}
	tools, err := q.apply(model.HasTools(), &request)
	if err != nil {
		return err
	}
	q.MaxTokens = cmp.Or(q.MaxCompletionTokens, q.MaxTokens)
	c := completion{
		options: q.options, id: "chatcmpl-" + rand.Text(), kind: "chat.completion", tools: tools, render: q.render,
	}
	if q.Stream {
		c.kind += ".chunk"
	}
	return a.respond(w, r, c, request)
}

func (q *chatRequest) request() (r protocol.Request, err error) {
	if len(q.Messages) == 0 {
		return r, invalid("messages", "at least one message is required")
	}
	for i := range q.Messages {
		if err := q.Messages[i].normalize(); err != nil {
			return r, err
		}
	}
	if q.Logprobs {
		r.Logprobs = 1 + q.TopLogprobs
	}
	switch f := q.Format; {
	case f.Type == "json_object":
		r.Schema = []byte(`{"type":"object"}`)
	case f.Type == "json_schema" && len(f.JSONSchema.Schema) > 0:
		r.Schema = f.JSONSchema.Schema
	case f.Type != "" && f.Type != "text":
		return r, invalid("response_format",
			"the type must be text, json_object, or json_schema with json_schema.schema")
	}
	r.Messages, r.Time = encode(q.Messages), time.Now().Unix()
	return r, checkRange("top_logprobs", q.TopLogprobs, 0, 20)
}

// normalize converts a message to the form that chat templates expect: content as one string, and tool arguments as
// objects.
func (m *message) normalize() error {
	if m.Role == "developer" {
		m.Role = "system"
	}
	if !slices.Contains([]string{"system", "user", "assistant", "tool"}, m.Role) {
		return invalid("messages", "invalid role %.40q: use system, developer, user, assistant or tool", m.Role)
	}
	parts, many := m.Content.([]any)
	if !many && m.Content != nil {
		parts = []any{m.Content}
	}
	var texts []string
	for _, part := range parts {
		if o, ok := part.(object); ok {
			part = o["text"]
		}
		text, ok := part.(string)
		if !ok {
			return invalid("messages", "content must be text; images, audio and files are not supported")
		}
		texts = append(texts, text)
	}
	m.Content = strings.Join(texts, "\n")
	for i := range m.ToolCalls {
		f := &m.ToolCalls[i].Function
		f.Arguments = unquoted(f.Arguments)
	}
	return nil
}

func (q *chatRequest) render(p delta) object {
	m, name := object{}, "delta"
	if !q.Stream {
		m["content"], m["refusal"], name = nil, nil, "message"
	}
	if p.first {
		m["role"] = "assistant"
	}
	if p.text != "" || p.first && p.calls == nil {
		m["content"] = p.text
	}
	if p.calls != nil {
		m["tool_calls"] = p.calls
	}
	choice := object{name: m, "logprobs": nil}
	if q.Logprobs {
		content := []object{}
		for _, t := range p.tokens {
			own, top := chatLogprob(t.logprobs[0]), []object{}
			for _, o := range t.logprobs[1:] {
				top = append(top, chatLogprob(o))
			}
			own["top_logprobs"], content = top, append(content, own)
		}
		choice["logprobs"] = object{"content": content, "refusal": nil}
	}
	return choice
}

func chatLogprob(o protocol.Logprob) object {
	numbers := make([]int, len(o.Text))
	for i, b := range o.Text {
		numbers[i] = int(b)
	}
	return object{"token": string(o.Text), "logprob": logprob(o), "bytes": numbers}
}

// logprob clamps a log probability to [-9999, 0], because JSON cannot represent -Inf or NaN.
func logprob(o protocol.Logprob) float32 {
	if o.Logprob > -9999 {
		return min(o.Logprob, 0)
	}
	return -9999
}
