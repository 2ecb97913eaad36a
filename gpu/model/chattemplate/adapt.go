package chattemplate

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"idlemesh/gpu/model/internal/jinja"
)

// A Conversation is a request for a reply, independent of any template.
type Conversation struct {
	Messages []Message
	// Tools holds definitions in the format of OpenAI's chat API.
	Tools []json.RawMessage
	// Variables holds further variables of the template, such as enable_thinking.
	Variables map[string]json.RawMessage
	// NoReply leaves out the start of a reply, and Continue also leaves the last message open.
	NoReply, Continue bool
}

// A Message is one turn, whose Role is system, user, assistant or tool.
type Message struct {
	Role, Name, Content, Reasoning string
	Calls                          []Call
	CallID                         string // of the call that a tool's message answers

	tools    string // definitions for ToolsInMessage
	thinking string // Reasoning, under the name that Harmony's template reads
	asParts  bool
}

// A Call is a call of a tool. Its Arguments are valid JSON.
type Call struct {
	ID, Name  string
	Arguments json.RawMessage
}

// A Prepared holds the input for a conversation that a template accepts.
type Prepared struct {
	Input
	// Text is the rendered prompt without the BOS and EOS tokens, whose text only the model's file has.
	Text string
	// Images holds the source of each Image, in the order of the prompt.
	Images []string
}

// An adaptation is a set of changes to a conversation.
type adaptation uint8

const (
	shortIDs    adaptation = 1 << iota // Mistral's templates require IDs of nine characters
	singleCalls                        // Llama 3's allow one call in a message
	alternate                          // one system message, then the user and the assistant in turn
	foldSystem                         // the system message begins the user's first
	callsAsText                        // calls and their results become ordinary text
)

// continueHere marks the end of a message that the model continues.
const continueHere = "CONTINUE_THIS_MESSAGE_HERE"

// adaptations is ordered from the least change to the most.
var adaptations = []adaptation{
	0, shortIDs, singleCalls, shortIDs | alternate, singleCalls | alternate, shortIDs | alternate | foldSystem,
	callsAsText, callsAsText | alternate, callsAsText | alternate | foldSystem,
}

// Prepare adapts a conversation as little as the template requires. It verifies that every message reaches the
// prompt, because many templates drop a role or a position that they do not expect.
func (p *Profile) Prepare(c Conversation, now time.Time) (out Prepared, err error) {
	if p.Err != nil {
		return out, p.Err
	}
	outline, markers := outlineOf(c)
	if len(c.Tools) > 0 && p.Tools != NativeTools { // The template may drop the system message that has the tools.
		outline.Tools = []json.RawMessage{[]byte(`{"function":"zqtools"}`)}
		markers = append(markers, marker{0, "zqtools"})
	}
	for _, a := range adaptations {
		var text string
		if text, err = p.template.Render(p.input(outline, a).Input); errors.Is(err, jinja.ErrLimit) {
			break
		} else if err != nil {
			continue
		}
		if i := slices.IndexFunc(markers, func(m marker) bool { return !strings.Contains(text, m.text) }); i >= 0 {
			err = fmt.Errorf("the model's chat template leaves out message %d", markers[i].message)
			continue
		}
		out = p.input(c, a)
		out.Now = now
		if c.Continue {
			out.CutAt = continueHere
		}
		out.Text, err = p.template.Render(out.Input)
		break
	}
	return out, err
}

// A marker stands for a part of a message in an outline.
type marker struct {
	message int
	text    string
}

// outlineOf replaces the texts and the called names with markers, which survive a template's trimming and escaping.
// It returns the markers that the prompt must have. Text beside a call is not among them, because the templates of
// models that never write such text omit it.
func outlineOf(c Conversation) (_ Conversation, markers []marker) {
	c.Messages = slices.Clone(c.Messages)
	for i := range c.Messages {
		m := &c.Messages[i]
		mark := func() string {
			markers = append(markers, marker{i, fmt.Sprintf("zq%dqz", len(markers))})
			return markers[len(markers)-1].text
		}
		if m.Calls = slices.Clone(m.Calls); m.Content != "" && len(m.Calls) == 0 {
			m.Content = m.outlineContent(mark)
		}
		for j := range m.Calls {
			m.Calls[j].Name = mark()
		}
	}
	return c, markers
}

const toolInstructions = "You can call these tools:\n<tools>\n%s\n</tools>\n\nTo call a tool, write:\n" +
	"<tool_call>\n{\"name\": <name of the tool>, \"arguments\": <JSON object>}\n</tool_call>"

func (p *Profile) input(c Conversation, a adaptation) Prepared {
	in, messages := Input{NoReply: c.NoReply || c.Continue}, withToolNames(c.Messages)
	if len(c.Variables) > 0 {
		in.Variables = encode(c.Variables)
	}
	if c.Continue && len(messages) > 0 {
		messages[len(messages)-1].Content += continueHere
	}
	if len(c.Tools) > 0 && p.Tools == NativeTools {
		in.Tools = encode(c.Tools)
	} else if len(c.Tools) > 0 {
		messages = p.withTools(messages, c.Tools)
	}
	if a&shortIDs != 0 {
		shortenIDs(messages)
	}
	if a&singleCalls != 0 {
		messages = splitCalls(messages)
	}
	if a&callsAsText != 0 {
		messages = p.writeCalls(messages)
	}
	if a&alternate != 0 {
		messages = alternating(messages, a&foldSystem != 0)
	}
	for i := range messages {
		if m := &messages[i]; p.Calls == HarmonyCalls && m.Content == "" { // The template refuses both beside a call.
			m.thinking, m.Reasoning = m.Reasoning, ""
		}
		messages[i].asParts = p.needsParts
	}
	in.Messages = encodeMessages(messages)
	return Prepared{Input: in, Images: imagesOf(messages)}
}

// withToolNames returns a deep copy in which each tool's message has the name of its call, which some templates print.
func withToolNames(messages []Message) []Message {
	messages, names := slices.Clone(messages), map[string]string{}
	for i := range messages {
		m := &messages[i]
		m.Calls = slices.Clone(m.Calls)
		for _, call := range m.Calls {
			names[call.ID] = call.Name
		}
		if m.Role == "tool" && m.Name == "" {
			m.Name = names[m.CallID]
		}
	}
	return messages
}

func (p *Profile) withTools(messages []Message, tools []json.RawMessage) []Message {
	if len(messages) == 0 || messages[0].Role != "system" {
		messages = slices.Insert(messages, 0, Message{Role: "system"})
	}
	var functions []string
	for _, tool := range tools {
		var wrapper struct{ Function json.RawMessage }
		_ = json.Unmarshal(tool, &wrapper) // A tool without a function is written as null.
		functions = append(functions, string(encode(wrapper.Function)))
	}
	if p.Tools == ToolsInMessage {
		messages[0].tools = "[" + strings.Join(functions, ", ") + "]"
	} else {
		instructions := fmt.Sprintf(toolInstructions, strings.Join(functions, "\n"))
		messages[0].Content = paragraphs(messages[0].Content, instructions)
	}
	return messages
}

func paragraphs(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + "\n\n" + b
}

func shortenIDs(messages []Message) {
	short := func(id string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(id)))[:9] }
	for i := range messages {
		m := &messages[i]
		for j := range m.Calls {
			m.Calls[j].ID = short(m.Calls[j].ID)
		}
		if m.Role == "tool" {
			m.CallID = short(m.CallID)
		}
	}
}

// splitCalls gives each call a message of its own, followed by its result.
func splitCalls(messages []Message) (all []Message) {
	for i := 0; i < len(messages); {
		m, results := messages[i], map[string][]Message{}
		i++
		if len(m.Calls) < 2 {
			all = append(all, m)
			continue
		}
		for ; i < len(messages) && messages[i].Role == "tool"; i++ {
			results[messages[i].CallID] = append(results[messages[i].CallID], messages[i])
		}
		for _, call := range m.Calls {
			m.Calls = []Call{call}
			all, m = append(append(all, m), results[call.ID]...), Message{Role: m.Role}
			delete(results, call.ID)
		}
		for _, id := range slices.Sorted(maps.Keys(results)) { // These results answer none of the calls.
			all = append(all, results[id]...)
		}
	}
	return all
}

func (p *Profile) writeCalls(messages []Message) []Message {
	for i := range messages {
		m := &messages[i]
		for _, call := range m.Calls {
			format := "<tool_call>\n%s\n</tool_call>"
			if p.Calls == PhiCalls {
				format = "<|tool_call|>[%s]<|/tool_call|>"
			}
			text := fmt.Sprintf(`{"name": %s, "arguments": %s}`, encode(call.Name), call.Arguments)
			m.Content = paragraphs(m.Content, fmt.Sprintf(format, text))
		}
		m.Calls = nil
		if m.Role == "tool" {
			*m = Message{Role: "user", Content: "<tool_response>\n" + m.Content + "\n</tool_response>"}
		}
	}
	return messages
}

// alternating joins consecutive messages of one role, and lets the user speak first. A system message that does not
// come first, or any if fold is set, becomes the user's.
func alternating(messages []Message, fold bool) (all []Message) {
	for _, m := range messages {
		atStart := len(all) == 0 || all[len(all)-1].Role == "system"
		if m.Role == "system" && (fold || !atStart) {
			m.Role = "user"
		} else if m.Role == "assistant" && atStart {
			all = append(all, Message{Role: "user"})
		}
		if last := len(all) - 1; last >= 0 && all[last].Role == m.Role && m.Role != "tool" {
			all[last].Content = paragraphs(all[last].Content, m.Content)
			all[last].Calls = append(all[last].Calls, m.Calls...)
		} else {
			all = append(all, m)
		}
	}
	return all
}

func encodeMessages(messages []Message) []byte {
	type function struct {
		Name      string          `json:"name"`
		Arguments json.RawMessage `json:"arguments"`
	}
	type call struct {
		ID       string   `json:"id"`
		Type     string   `json:"type"`
		Function function `json:"function"`
	}
	all := make([]struct {
		Role      string `json:"role"`
		Content   any    `json:"content"`
		Name      string `json:"name,omitempty"`
		Reasoning string `json:"reasoning_content,omitempty"`
		Thinking  string `json:"thinking,omitempty"`
		Calls     []call `json:"tool_calls,omitempty"`
		CallID    string `json:"tool_call_id,omitempty"`
		Tools     string `json:"tools,omitempty"`
	}, len(messages))
	for i, m := range messages {
		to := &all[i]
		to.Reasoning, to.Thinking, to.CallID, to.Tools = m.Reasoning, m.thinking, m.CallID, m.tools
		to.Role, to.Content, to.Name = m.Role, m.templateContent(), m.Name
		for _, c := range m.Calls {
			to.Calls = append(to.Calls, call{c.ID, "function", function{c.Name, c.Arguments}})
		}
	}
	return encode(all)
}

// encode returns JSON without escaping HTML. If v holds invalid JSON, the result is empty and rendering fails.
func encode(v any) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(v)
	return bytes.TrimSpace(b.Bytes())
}
