package openai

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net/http"

	"idlemesh/cli/internal/serving/internal/output"
	"idlemesh/gpu/model/chattemplate"
)

type chatRequest struct {
	options
	guided
	Messages            []message `json:"messages"`
	MaxCompletionTokens *int      `json:"max_completion_tokens"`
	Logprobs            bool      `json:"logprobs"`
	TopLogprobs         int       `json:"top_logprobs"`
	Tools               []struct {
		Type     string `json:"type"`
		Function tool   `json:"function"`
	} `json:"tools"`
	ToolChoice   json.RawMessage `json:"tool_choice"`
	Parallel     bool            `json:"parallel_tool_calls"`
	Functions    []tool          `json:"functions"`
	FunctionCall json.RawMessage `json:"function_call"`

	Effort    string                     `json:"reasoning_effort"`
	Reasoning reasoningOptions           `json:"reasoning"`
	Variables map[string]json.RawMessage `json:"chat_template_kwargs"`
	Continue  bool                       `json:"continue_final_message"`
	AddPrompt bool                       `json:"add_generation_prompt"`
}

// The reasoningOptions type is the "reasoning" of responses, with OpenRouter's additions.
type reasoningOptions struct {
	Effort    string `json:"effort"`
	Enabled   *bool  `json:"enabled"`
	MaxTokens int    `json:"max_tokens"`
}

func (o reasoningOptions) reasoning() reasoning {
	r := reasoning{param: "reasoning", effort: o.Effort, budget: o.MaxTokens}
	if o.Enabled != nil && !*o.Enabled {
		r.effort = "none"
	} else if o.Enabled != nil || o.MaxTokens > 0 {
		r.effort = cmp.Or(r.effort, "medium")
	}
	return r
}

type message struct {
	Role             string  `json:"role"`
	Content          content `json:"content"`
	Name             string  `json:"name"`
	Refusal          string  `json:"refusal"`
	ReasoningContent string  `json:"reasoning_content"`
	Reasoning        string  `json:"reasoning"`
	ToolCalls        []struct {
		ID       string   `json:"id"`
		Function function `json:"function"`
	} `json:"tool_calls"`
	FunctionCall *function `json:"function_call"`
	ToolCallID   string    `json:"tool_call_id"`
}

type function struct {
	Name      string          `json:"name"`
	Arguments json.RawMessage `json:"arguments"`
}

func (a API) chat(w http.ResponseWriter, r *http.Request) error {
	q := chatRequest{options: defaults(), Parallel: true, AddPrompt: true}
	if err := a.readFields(w, r, &q); err != nil {
		return err
	}
	g := &generation{options: q.options, reasoning: q.Reasoning.reasoning()}
	if err := cmp.Or(q.addOptions(g), q.addTools(g), q.addMessages(g)); err != nil {
		return err
	}
	to := choicesEncoder{id: "chatcmpl-" + rand.Text(), kind: "chat.completion", choice: q.choice}
	if q.Stream {
		to.kind += ".chunk"
	}
	return a.generate(w, r, g, to)
}

func (q *chatRequest) addOptions(g *generation) (err error) {
	g.MaxTokens = cmp.Or(q.MaxCompletionTokens, q.MaxTokens)
	if q.Logprobs {
		g.logprobs = 1 + q.TopLogprobs
	} else if q.TopLogprobs > 0 {
		return invalid("top_logprobs", "needs logprobs set to true")
	}
	if q.Effort != "" {
		g.reasoning.param, g.reasoning.effort = "reasoning_effort", q.Effort
	}
	g.format, err = q.format()
	return cmp.Or(err, checkRange("top_logprobs", q.TopLogprobs, 0, 20))
}

// The legacy method reports whether the request uses functions, which preceded tools and allow one call.
func (q *chatRequest) legacy() bool { return len(q.Functions) > 0 && len(q.Tools) == 0 }

func (q *chatRequest) addTools(g *generation) (err error) {
	for i, t := range q.Tools {
		if t.Type != "" && t.Type != "function" {
			return notAFunction(i, t.Type)
		}
		g.tools = append(g.tools, t.Function)
	}
	g.tools = append(g.tools, q.Functions...)
	if isNull(q.FunctionCall) {
		g.toolChoice, err = parseToolChoice("tool_choice", q.ToolChoice, q.Parallel && !q.legacy())
	} else {
		g.toolChoice, err = parseToolChoice("function_call", q.FunctionCall, false)
	}
	return err
}

func (q *chatRequest) addMessages(g *generation) error {
	g.conversation = chattemplate.Conversation{Variables: q.Variables, NoReply: !q.AddPrompt, Continue: q.Continue}
	for _, in := range q.Messages {
		if in.Role == "function" {
			in.Role, in.ToolCallID = "tool", in.Name
		}
		m, err := newMessage("messages", in.Role, in.Content)
		m.Name, m.CallID, m.Content = in.Name, in.ToolCallID, cmp.Or(m.Content, in.Refusal)
		m.Reasoning = cmp.Or(in.ReasoningContent, in.Reasoning, m.Reasoning)
		add := func(id string, f function) {
			call, failed := newCall("messages", id, f.Name, f.Arguments)
			m.Calls, err = append(m.Calls, call), cmp.Or(err, failed)
		}
		for _, call := range in.ToolCalls {
			add(call.ID, call.Function)
		}
		if in.FunctionCall != nil {
			add("", *in.FunctionCall)
		}
		if err != nil {
			return err
		}
		g.conversation.Messages = append(g.conversation.Messages, m)
	}
	return nil
}

func (q *chatRequest) choice(d delta) object {
	m, name := object{}, "delta"
	if !q.Stream {
		m["content"], m["refusal"], name = nil, nil, "message"
	}
	if d.first {
		m["role"] = "assistant"
	}
	calls, finish := callDeltas(d), d.finish
	if text := d.text(output.Text); text != "" || d.first && calls == nil {
		m["content"] = text
	}
	if thought := d.text(output.Reasoning); thought != "" {
		m["reasoning_content"] = thought
	}
	if calls != nil && q.legacy() {
		m["function_call"] = calls[0]["function"]
	} else if calls != nil {
		m["tool_calls"] = calls
	}
	if finish == finishCalls && q.legacy() {
		finish = "function_call"
	}
	choice := object{name: m, "logprobs": nil, "finish_reason": orNull(finish)}
	if q.Logprobs {
		choice["logprobs"] = object{"content": tokenLogprobs(d.tokens), "refusal": nil}
	}
	return choice
}

// callDeltas returns one object for each call that a delta begins or continues.
func callDeltas(d delta) (calls []object) {
	for i, ev := range d.events {
		p := d.Parts[ev.Part]
		switch {
		case p.Kind != output.Call:
		case ev.Begins:
			calls = append(calls, object{
				"index": d.Calls(ev.Part), "id": p.ID, "type": "function",
				"function": object{"name": p.Name, "arguments": ev.Text},
			})
		case i > 0:
			f := calls[len(calls)-1]["function"].(object)
			f["arguments"] = f["arguments"].(string) + ev.Text
		default:
			calls = append(calls, object{"index": d.Calls(ev.Part), "function": object{"arguments": ev.Text}})
		}
	}
	return calls
}
