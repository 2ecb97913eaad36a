package openai

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net/http"

	"idlemesh/cli/internal/serving/internal/output"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/protocol"
)

// A messagesRequest is a request to Anthropic's Messages API.
type messagesRequest struct {
	commonOptions
	System   content `json:"system"`
	Messages []struct {
		Role    string  `json:"role"`
		Content content `json:"content"`
	} `json:"messages"`
	StopSequences []string `json:"stop_sequences"`
	Tools         []struct {
		tool
		Type     string          `json:"type"`
		Schema   json.RawMessage `json:"input_schema"`
		Examples json.RawMessage `json:"input_examples"`
	} `json:"tools"`
	ToolChoice struct {
		Type   string `json:"type"`
		Name   string `json:"name"`
		Single bool   `json:"disable_parallel_tool_use"`
	} `json:"tool_choice"`
	Thinking struct {
		Type   string `json:"type"`
		Budget int    `json:"budget_tokens"`
	} `json:"thinking"`
	Output struct {
		Effort string       `json:"effort"`
		Format schemaFormat `json:"format"`
	} `json:"output_config"`
	OutputFormat schemaFormat `json:"output_format"`
}

func (a API) readMessages(w http.ResponseWriter, r *http.Request) (*generation, error) {
	q := messagesRequest{commonOptions: defaults().commonOptions}
	err := a.readFields(w, r, &q)
	if err != nil {
		return nil, err
	}
	g := &generation{options: options{1, q.commonOptions}}
	g.Stop = append(g.Stop, q.StopSequences...)
	if q.Output.Format.Type == "" {
		q.Output.Format = q.OutputFormat
	}
	q.Output.Format.Strict = true
	g.format, err = q.Output.Format.format("output_config")
	return g, cmp.Or(err, q.addThinking(g), q.addTools(g), q.addMessages(g))
}

func (a API) messages(w http.ResponseWriter, r *http.Request) error {
	g, err := a.readMessages(w, r)
	if err != nil {
		return err
	} else if g.MaxTokens == nil {
		return invalid("max_tokens", "is required")
	}
	return a.generate(w, r, g, &messagesEncoder{id: "msg_" + rand.Text()})
}

// countTokens asks a replica for the length of a prompt, because only replicas load the model's tokenizer.
func (a API) countTokens(w http.ResponseWriter, r *http.Request) error {
	g, err := a.readMessages(w, r)
	if err != nil {
		return err
	}
	g.onlyCount = true
	p, err := a.prepare(w, r, g)
	if err != nil {
		return err
	}
	request := p.requests[0]
	request.Schema, request.Options.Grammar, request.Options.Count = nil, nil, true
	group, err := a.submit(r, g.Model, []protocol.Request{request})
	if err != nil {
		return err
	}
	defer group.Close()
	events, err := group.Next(r.Context(), nil)
	if err == nil {
		err = eventError(events[0])
	}
	if err == nil {
		web.JSON(w, 200, object{"input_tokens": events[0].Prompt})
	}
	return err
}

func (q *messagesRequest) addThinking(g *generation) error {
	r := reasoning{param: "thinking", effort: cmp.Or(q.Output.Effort, "high"), budget: q.Thinking.Budget}
	switch q.Thinking.Type {
	case "enabled":
	case "adaptive":
		r.optional = true
	case "", "disabled": // Clients expect no reasoning unless they ask for it.
		r.effort, r.optional = "none", q.Thinking.Type == ""
		if q.Output.Effort != "" && q.Output.Effort != "high" {
			return invalid("output_config", "an effort is supported only together with thinking")
		}
	default:
		return invalid("thinking", "the type must be enabled, adaptive or disabled")
	}
	g.reasoning = r
	return nil
}

func (q *messagesRequest) addTools(g *generation) error {
	for i, t := range q.Tools {
		if t.Type != "" && t.Type != "custom" {
			return notAFunction(i, t.Type)
		}
		t.Parameters = t.Schema
		if !isNull(t.Examples) {
			t.Description += "\nExamples of input: " + string(encode(t.Examples))
		}
		g.tools = append(g.tools, t.tool)
	}
	g.toolChoice.single = q.ToolChoice.Single
	switch q.ToolChoice.Type {
	case "", "auto":
	case "none":
		g.toolChoice.none = true
	case "any":
		g.toolChoice.required = true
	case "tool":
		g.toolChoice = toolChoice{required: true, single: true, names: []string{q.ToolChoice.Name}}
	default:
		return invalid("tool_choice", "the type must be auto, any, tool or none")
	}
	return nil
}

func (q *messagesRequest) addMessages(g *generation) error {
	c := &g.conversation
	if len(q.Messages) == 0 {
		return invalid("messages", "at least one message is required")
	}
	if m, err := newMessage("system", "system", q.System); err != nil {
		return err
	} else if m.Content != "" {
		c.Messages = append(c.Messages, m)
	}
	for _, in := range q.Messages {
		turns, err := splitBlocks(in.Role, in.Content)
		if err != nil {
			return err
		}
		c.Messages = append(c.Messages, turns...)
	}
	last := c.Messages[len(c.Messages)-1]
	c.Continue = last.Role == "assistant" && len(last.Calls) == 0
	return nil
}

// splitBlocks converts one message to a turn for each result of a tool, followed by one for its other blocks.
func splitBlocks(role string, blocks []part) (turns []chattemplate.Message, err error) {
	var others []part
	var calls []chattemplate.Call
	for _, b := range blocks {
		switch b.Type {
		case "tool_use":
			call, failed := newCall("messages", b.ID, b.Name, b.Input)
			calls, err = append(calls, call), cmp.Or(err, failed)
		case "tool_result":
			var parts content
			if !isNull(b.Content) && json.Unmarshal(b.Content, &parts) != nil {
				return nil, invalid("messages", "the content of a tool_result must be text or images")
			}
			m, failed := newMessage("messages", "tool", parts)
			m.CallID = b.CallID
			if b.IsError {
				m.Content = "Error: " + m.Content
			}
			turns, err = append(turns, m), cmp.Or(err, failed)
		default:
			others = append(others, b)
		}
	}
	m, failed := newMessage("messages", role, others)
	m.Calls = calls
	if len(turns) == 0 || len(others)+len(calls) > 0 {
		turns = append(turns, m)
	}
	return turns, cmp.Or(err, failed)
}

// A messagesEncoder writes a message of Anthropic's API, with one content block for each part.
type messagesEncoder struct {
	id     string
	blocks int // begun in the stream
}

// block returns the content block of a part with the given text.
func block(p output.Part, text string) object {
	switch {
	case p.Kind == output.Reasoning:
		return object{"type": "thinking", "thinking": text, "signature": ""}
	case p.Kind == output.Call && json.Valid([]byte(cmp.Or(text, "{}"))):
		return object{"type": "tool_use", "id": p.ID, "name": p.Name, "input": json.RawMessage(cmp.Or(text, "{}"))}
	case p.Kind == output.Call: // A block cannot hold arguments that are cut off or malformed.
		text = p.Name + " " + text
	}
	return object{"type": "text", "text": text}
}

func (e *messagesEncoder) message(c *completion) object {
	u := c.usage()
	return object{
		"id": e.id, "type": "message", "role": "assistant", "model": c.Model, "content": []object{},
		"stop_reason": nil, "stop_sequence": nil, "usage": object{
			"input_tokens": u.prompt - u.cached, "cache_read_input_tokens": u.cached, "cache_creation_input_tokens": 0,
			"output_tokens": u.generated, "cost": c.cost.Credits(),
		},
	}
}

func stopReason(c *completion) string {
	switch ch := c.choices[0]; {
	case ch.finish == finishCalls:
		return "tool_use"
	case ch.finish == finishLength && ch.generated < *c.MaxTokens:
		return "model_context_window_exceeded"
	case ch.finish == finishLength:
		return "max_tokens"
	case ch.Stop != "":
		return "stop_sequence"
	}
	return "end_turn"
}

func (e *messagesEncoder) whole(c *completion) any {
	m, blocks := e.message(c), []object{}
	for _, p := range c.choices[0].Parts {
		blocks = append(blocks, block(p, string(p.Text)))
	}
	m["content"], m["stop_reason"], m["stop_sequence"] = blocks, stopReason(c), orNull(c.choices[0].Stop)
	return m
}

// sendTyped writes an event whose name is also the type in its data.
func (c *completion) sendTyped(name string, data object) {
	data["type"] = name
	c.send(name, encode(data))
}

func (e *messagesEncoder) closeBlock(c *completion) {
	if e.blocks > 0 {
		c.sendTyped("content_block_stop", object{"index": e.blocks - 1})
	}
}

func (e *messagesEncoder) delta(c *completion, d delta) {
	if d.first {
		c.sendTyped("message_start", object{"message": e.message(c)})
	}
	for _, ev := range d.events {
		p := d.Parts[ev.Part]
		if ev.Begins {
			e.closeBlock(c)
			c.sendTyped("content_block_start", object{"index": ev.Part, "content_block": block(p, "")})
			e.blocks++
		}
		names := map[output.Kind][2]string{
			output.Text: {"text_delta", "text"}, output.Reasoning: {"thinking_delta", "thinking"},
			output.Call: {"input_json_delta", "partial_json"},
		}[p.Kind]
		c.sendTyped("content_block_delta",
			object{"index": ev.Part, "delta": object{"type": names[0], names[1]: ev.Text}})
	}
}

func (e *messagesEncoder) end(c *completion) {
	e.closeBlock(c)
	c.sendTyped("message_delta", object{
		"delta": object{"stop_reason": stopReason(c), "stop_sequence": orNull(c.choices[0].Stop)},
		"usage": e.message(c)["usage"],
	})
	c.sendTyped("message_stop", object{})
}

func (e *messagesEncoder) fail(c *completion, err *web.Error) {
	c.send("error", encode(err.Anthropic()))
}
