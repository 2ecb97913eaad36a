package openai

import (
	"cmp"
	"encoding/json"
	"strings"

	"idlemesh/cli/internal/serving/internal/output"
	"idlemesh/gpu/model/chattemplate"
)

// A part is an element of a message's content, in any of the three APIs. A string stands for a part of text.
type part struct {
	Type     string `json:"type"`
	Text     string `json:"text"`
	Refusal  string `json:"refusal"`
	Thinking string `json:"thinking"`
	imageFields
	// These fields belong to Anthropic's tool_use and tool_result.
	ID      string          `json:"id"`
	Name    string          `json:"name"`
	Input   json.RawMessage `json:"input"`
	CallID  string          `json:"tool_use_id"`
	Content json.RawMessage `json:"content"`
	IsError bool            `json:"is_error"`
}

func (p *part) UnmarshalJSON(b []byte) error {
	type plain part
	if b[0] == '{' {
		return json.Unmarshal(b, (*plain)(p))
	}
	return json.Unmarshal(b, &p.Text)
}

type content = oneOrMany[part]

// flatten joins the text, the images and the reasoning of a message's parts, and refuses any other part by its type.
func flatten(param string, parts []part) (text, reasoning string, err error) {
	var texts, thoughts []string
	separator := "" // The chat template decides what surrounds an image.
	for _, p := range parts {
		switch p.Type {
		case "", "text", "input_text", "output_text", "refusal":
			texts, separator = append(texts, separator, p.Text+p.Refusal), "\n"
		case "image_url", "input_image", "image":
			image, err := p.image(param)
			if err != nil {
				return "", "", err
			}
			texts, separator = append(texts, image), ""
		case "thinking", "reasoning", "reasoning_text", "summary_text":
			thoughts = append(thoughts, p.Thinking+p.Text)
		case "redacted_thinking": // Only its author can read it.
		default:
			return "", "", invalid(param, "content of type %.40q is not supported; send text or images", p.Type)
		}
	}
	return strings.Join(texts, ""), strings.Join(thoughts, "\n"), nil
}

func newMessage(param, role string, parts []part) (m chattemplate.Message, err error) {
	m.Role = role
	switch role {
	case "developer":
		m.Role = "system"
	case "system", "user", "assistant", "tool":
	default:
		return m, invalid(param, "invalid role %.40q: use system, developer, user, assistant or tool", role)
	}
	m.Content, m.Reasoning, err = flatten(param, parts)
	return m, err
}

// newCall returns an earlier call with its arguments as an object, which is what chat templates expect.
func newCall(param, id, name string, arguments json.RawMessage) (c chattemplate.Call, err error) {
	if name == "" {
		return c, invalid(param, "a tool call must have the name of its function")
	}
	if isNull(arguments) || string(arguments) == `""` {
		arguments = []byte("{}")
	}
	return chattemplate.Call{ID: cmp.Or(id, name), Name: name, Arguments: output.Unquote(arguments)}, nil
}

// parseToolChoice reads OpenAI's tool_choice, in the spelling of chat completions or of responses.
func parseToolChoice(param string, raw json.RawMessage, parallel bool) (c toolChoice, err error) {
	type named struct {
		Name     string
		Function struct{ Name string }
	}
	type allowed struct {
		Mode  string
		Tools []named
	}
	var choice struct {
		named
		allowed
		Nested *allowed `json:"allowed_tools"`
	}
	c.single = !parallel
	if isNull(raw) {
		return c, nil
	} else if json.Unmarshal(raw, &choice.Mode) != nil && json.Unmarshal(raw, &choice) != nil {
		choice.Mode = ""
	}
	if choice.Nested != nil {
		choice.allowed = *choice.Nested
	} else if choice.Name+choice.Function.Name != "" {
		choice.allowed, c.single = allowed{"required", []named{choice.named}}, true
	}
	for _, t := range choice.Tools {
		c.names = append(c.names, cmp.Or(t.Function.Name, t.Name))
	}
	c.none, c.required = choice.Mode == "none", choice.Mode == "required"
	if !c.none && !c.required && choice.Mode != "auto" {
		return c, invalid(param, "must be none, auto, required, or one of the functions in tools")
	}
	return c, nil
}

func notAFunction(i int, kind string) error {
	return invalid("tools", "tool %d has the type %.40q, but only functions are supported", i, kind)
}
