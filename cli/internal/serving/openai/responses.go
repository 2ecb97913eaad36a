package openai

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/chattemplate"
)

// A responsesRequest is a request to OpenAI's Responses API.
type responsesRequest struct {
	commonOptions
	Input           oneOrMany[item] `json:"input"`
	Instructions    string          `json:"instructions"`
	Previous        string          `json:"previous_response_id"`
	Store           bool            `json:"store"`
	MaxOutputTokens *int            `json:"max_output_tokens"`
	Tools           []struct {
		Type string `json:"type"`
		tool
	} `json:"tools"`
	ToolChoice json.RawMessage  `json:"tool_choice"`
	Parallel   bool             `json:"parallel_tool_calls"`
	Reasoning  reasoningOptions `json:"reasoning"`
	Text       struct {
		Format    json.RawMessage `json:"format,omitempty"`
		Verbosity string          `json:"verbosity,omitempty"`
	} `json:"text"`
	Include     []string                   `json:"include"`
	TopLogprobs int                        `json:"top_logprobs"`
	Metadata    map[string]string          `json:"metadata"`
	Variables   map[string]json.RawMessage `json:"chat_template_kwargs"`
	Prompt      any                        `json:"prompt"`
}

// An item is an element of a response's input or output. A string stands for a message of the user.
type item struct {
	Type      string          `json:"type"`
	ID        string          `json:"id"`
	Role      string          `json:"role"`
	Content   content         `json:"content"`
	Summary   content         `json:"summary"`
	CallID    string          `json:"call_id"`
	Name      string          `json:"name"`
	Arguments json.RawMessage `json:"arguments"`
	Output    content         `json:"output"`
}

func (i *item) UnmarshalJSON(b []byte) error {
	type plain item
	if b[0] == '{' {
		return json.Unmarshal(b, (*plain)(i))
	}
	i.Role, i.Content = "user", content{{}}
	return json.Unmarshal(b, &i.Content[0].Text)
}

func (a API) respond(w http.ResponseWriter, r *http.Request) error {
	q := responsesRequest{commonOptions: defaults().commonOptions, Parallel: true, Store: true}
	if err := a.readFields(w, r, &q); err != nil {
		return err
	}
	g := &generation{options: options{1, q.commonOptions}, reasoning: q.Reasoning.reasoning()}
	owner := web.KeyOf(r).ID
	history, err := q.history(a.responses, owner)
	if err := cmp.Or(err, q.addOptions(g)); err != nil {
		return err
	}
	g.conversation.Variables, g.conversation.Messages = q.Variables, history
	if q.Instructions != "" {
		g.conversation.Messages = append([]chattemplate.Message{{Role: "system", Content: q.Instructions}}, history...)
	}
	to := &responsesEncoder{request: &q, id: rand.Text(), keep: func([]byte) {}}
	if q.Store = q.Store && a.batchCharge == nil; q.Store {
		to.keep = func(body []byte) { a.responses.add(owner, to.id, history, body) }
	}
	return a.generate(w, r, g, to)
}

func (q *responsesRequest) addOptions(g *generation) (err error) {
	var format schemaFormat
	if !isNull(q.Text.Format) && json.Unmarshal(q.Text.Format, &format) != nil {
		return invalid("text", "the format must be an object with a type; see /openapi.yaml")
	} else if cmp.Or(q.Text.Verbosity, "medium") != "medium" {
		return invalid("text", "a verbosity is not supported; ask for it in the prompt")
	}
	if _, isTemplate := q.Prompt.(object); isTemplate {
		return invalid("prompt", "stored prompts are not supported; send the text in instructions or input")
	} else if q.Prompt != nil {
		return invalid("prompt", "is not supported; send the text in instructions or input")
	}
	for i, t := range q.Tools {
		if t.Type != "function" {
			return notAFunction(i, t.Type)
		}
		g.tools = append(g.tools, t.tool)
	}
	if g.MaxTokens = cmp.Or(q.MaxOutputTokens, q.MaxTokens); g.MaxTokens != nil && *g.MaxTokens < 1 {
		return invalid("max_output_tokens", "must be at least 1")
	}
	if q.TopLogprobs > 0 || slices.Contains(q.Include, "message.output_text.logprobs") {
		g.logprobs = 1 + q.TopLogprobs
	}
	if g.format, err = format.format("text"); err == nil {
		g.toolChoice, err = parseToolChoice("tool_choice", q.ToolChoice, q.Parallel)
	}
	return cmp.Or(err, checkRange("top_logprobs", q.TopLogprobs, 0, 20))
}

// history returns the conversation without its instructions, which a later response does not inherit.
func (q *responsesRequest) history(store *responseStore, owner string) ([]chattemplate.Message, error) {
	var h historyBuilder
	items := q.Input
	if q.Previous != "" {
		previous := store.get(owner, q.Previous)
		if previous == nil {
			return nil, notStored("previous_response_id", q.Previous)
		}
		for _, m := range previous.history {
			h.begin(m)
		}
		items = append(previous.output(), items...)
	}
	references := referenceResolver{store: store, owner: owner}
	for _, in := range items {
		var err error
		if in.Type == "item_reference" || in.Type == "" && in.Role == "" && in.ID != "" {
			if in, err = references.resolve(in.ID); err != nil {
				return nil, err
			}
		}
		m, err := in.message()
		if err != nil {
			return nil, err
		}
		h.add(m)
	}
	if len(h.messages) == 0 {
		return nil, invalid("input", "a text or at least one item is required")
	}
	return h.messages, nil
}

// A referenceResolver finds the stored items that one request refers to. A reference is much shorter than its item, so
// the resolver parses each response once, and limits the items to the size of a request.
type referenceResolver struct {
	store *responseStore
	owner string
	items map[string]item // of the responses that have been parsed
	bytes int
}

func (r *referenceResolver) resolve(id string) (item, error) {
	if r.items == nil {
		r.items = map[string]item{}
	}
	if _, parsed := r.items[id]; !parsed {
		for _, stored := range r.store.get(r.owner, id).output() {
			r.items[stored.ID] = stored
		}
	}
	in, found := r.items[id]
	if !found {
		return in, notStored("input", id)
	}
	r.bytes += len(in.Name) + len(in.Arguments)
	for _, p := range slices.Concat(in.Content, in.Summary) {
		r.bytes += len(p.Text)
	}
	if r.bytes > maxBody {
		return in, invalid("input", "the referenced items exceed %d MiB; refer to fewer", maxBody>>20)
	}
	return in, nil
}

func (in item) message() (m chattemplate.Message, err error) {
	m.Role = "assistant"
	switch in.Type {
	case "", "message":
		m, err = newMessage("input", in.Role, in.Content)
	case "reasoning":
		if len(in.Content) == 0 {
			in.Content = in.Summary
		}
		_, m.Reasoning, err = flatten("input", in.Content)
	case "function_call":
		m.Calls = make([]chattemplate.Call, 1)
		m.Calls[0], err = newCall("input", in.CallID, in.Name, in.Arguments)
	case "function_call_output":
		m, err = newMessage("input", "tool", in.Output)
		m.CallID = in.CallID
	default:
		err = invalid("input", "an item of type %.40q is not supported", in.Type)
	}
	return m, err
}

// A historyBuilder builds a conversation in time linear in its size.
type historyBuilder struct {
	messages           []chattemplate.Message
	content, reasoning strings.Builder // of the last message, once another has been joined to it
}

// begin starts a new message.
func (h *historyBuilder) begin(m chattemplate.Message) {
	m.Calls = slices.Clip(m.Calls) // A stored history may share the array.
	h.messages = append(h.messages, m)
	h.content.Reset()
	h.reasoning.Reset()
}

// add appends a message. The assistant's consecutive reasoning, text and calls form one message.
func (h *historyBuilder) add(m chattemplate.Message) {
	if n := len(h.messages); n > 0 && m.Role == "assistant" && h.messages[n-1].Role == m.Role {
		if last := &h.messages[n-1]; m.Content == "" || last.Content == "" || len(last.Calls) > 0 {
			last.Content = extend(&h.content, last.Content, m.Content)
			last.Reasoning = extend(&h.reasoning, last.Reasoning, m.Reasoning)
			last.Calls = append(last.Calls, m.Calls...)
			return
		}
	}
	h.begin(m)
}

// extend returns text followed by more. The builder must be empty or hold text.
func extend(b *strings.Builder, text, more string) string {
	b.WriteString(text[b.Len():])
	b.WriteString(more)
	return b.String()
}
