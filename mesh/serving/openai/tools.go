package openai

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"

	"idlemesh/gpu/model/protocol"
)

type toolOptions struct {
	Tools      []json.RawMessage `json:"tools"`
	ToolChoice any               `json:"tool_choice"`
	Parallel   bool              `json:"parallel_tool_calls"`
}

type toolCall struct {
	Index    int      `json:"index"`
	ID       string   `json:"id"`
	Type     string   `json:"type"`
	Function function `json:"function"`
}

type function struct {
	Name       string          `json:"name"`
	Arguments  json.RawMessage `json:"arguments,omitempty"`
	Parameters json.RawMessage `json:"parameters,omitempty"`
}

// The tools type lists the functions that a completion may call.
type tools struct {
	names    []string
	parallel bool
}

// callMarks are the markers that precede a tool call in three formats: Qwen/Hermes, Mistral and Llama 3. A call may
// also start directly with JSON, either in Llama 3 or when tool_choice requires a call.
var callMarks = []string{"<tool_call>", "[TOOL_CALLS]", "<|python_tag|>"}

const callEnd = "</tool_call>"

// apply adds the tools to r, and constrains the output to a tool call if tool_choice requires one. The "supported"
// parameter says whether the model's template handles tools.
func (o toolOptions) apply(supported bool, r *protocol.Request) (*tools, error) {
	named, _ := o.ToolChoice.(object)
	wanted, _ := named["function"].(object)
	auto := o.ToolChoice == nil || o.ToolChoice == "auto"
	switch {
	case o.ToolChoice == "none", auto && len(o.Tools) == 0:
		return nil, nil
	case !supported:
		return nil, invalid("tools",
			"this model's chat template does not support tools; use another model, or response_format")
	}
	t := &tools{parallel: o.Parallel}
	var schemas []json.RawMessage
	for i, raw := range o.Tools {
		var tool struct{ Function function }
		if json.Unmarshal(raw, &tool) != nil || tool.Function.Name == "" {
			return nil, invalid("tools", "tool %d must be a function with a name", i)
		}
		if f := tool.Function; auto || o.ToolChoice == "required" || wanted["name"] == f.Name {
			t.names, schemas = append(t.names, f.Name), append(schemas, f.schema())
		}
	}
	if len(schemas) == 0 {
		return nil, invalid("tool_choice", "must be none, auto, required, or one of the functions in tools")
	}
	if auto && r.Schema != nil {
		schemas = append(schemas, nested(r.Schema))
	}
	if r.Tools = encode(o.Tools); !auto || r.Schema != nil {
		r.Schema = encode(object{"anyOf": schemas})
	}
	return t, nil
}

// schema returns the JSON Schema of a call of f.
func (f function) schema() json.RawMessage {
	return fmt.Appendf(nil, `{"properties":{"name":{"const":%s},"arguments":%s},"required":["name","arguments"]}`,
		encode(f.Name), nested(f.Parameters))
}

// The nested function gives an object schema an $id, so that its references still resolve when it is embedded in
// another schema.
func nested(schema json.RawMessage) json.RawMessage {
	var keywords map[string]json.RawMessage
	if json.Unmarshal(schema, &keywords) != nil || len(keywords) == 0 {
		return []byte(`{"const":{}}`)
	}
	keywords["$id"] = encode("nested")
	return encode(keywords)
}

// start returns the offset in the text at which a tool call begins or could still begin.
func (t *tools) start(text []byte) int {
	if rest := bytes.TrimSpace(text); len(rest) == 0 || rest[0] == '{' {
		return 0
	}
	at := len(text)
	for _, mark := range callMarks {
		if i := bytes.Index(text, []byte(mark)); i >= 0 {
			at = min(at, i)
		}
		at = min(at, partialMatch(text, mark))
	}
	return at
}

// parse returns the tool calls in text, or nil if text contains anything else.
func (t *tools) parse(text []byte) (calls []toolCall) {
	for {
		for _, mark := range append([]string{callEnd, ";"}, callMarks...) {
			text = bytes.TrimSpace(bytes.TrimPrefix(bytes.TrimSpace(text), []byte(mark)))
		}
		if len(text) == 0 {
			return calls
		}
		var called []function
		if called, text = t.next(text); called == nil {
			return nil
		}
		for _, f := range called {
			if f.Arguments == nil {
				f.Arguments = f.Parameters
			}
			if !slices.Contains(t.names, f.Name) || f.Arguments == nil {
				return nil
			}
			if t.parallel || calls == nil { // Mistral's template requires IDs of nine characters.
				calls = append(calls, toolCall{
					len(calls), rand.Text()[:9], "function",
					function{Name: f.Name, Arguments: encode(string(unquoted(f.Arguments)))},
				})
			}
		}
	}
}

// next parses one or more calls as JSON, or in the NAME[ARGS]{…} format of newer Mistral models.
func (t *tools) next(text []byte) (called oneOrMany[function], rest []byte) {
	into := any(&called)
	if name, after, ok := bytes.Cut(text, []byte("[ARGS]")); ok && slices.Contains(t.names, string(name)) {
		called = []function{{Name: string(name)}}
		into, text = &called[0].Arguments, after
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if d.Decode(into) != nil {
		return nil, nil
	}
	return called, text[d.InputOffset():]
}

// unquoted returns the JSON that is encoded inside the JSON string v. If v is not a string that contains JSON, it
// returns v unchanged.
func unquoted(v json.RawMessage) json.RawMessage {
	var s string
	if json.Unmarshal(v, &s) == nil && json.Valid([]byte(s)) {
		return []byte(s)
	}
	return v
}
