package dataset

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/transformer"
)

// A conversation holds messages and tools in the format of OpenAI's chat API.
type conversation struct {
	messages []message
	tools    json.RawMessage
	replies  []int // indexes of the messages to train on
}

// HasMessages reports whether the example needs the model's chat template.
func (l Example) HasMessages() bool { return l.chat != nil || l.pair != nil && l.pair[0].chat != nil }

// A message keeps all of its fields, because a chat template may use any of them.
type message map[string]json.RawMessage

var roles = []string{"system", "developer", "user", "assistant", "tool"}

func parseConversation(messages, tools json.RawMessage) (*conversation, error) {
	c := &conversation{tools: tools}
	if json.Unmarshal(messages, &c.messages) != nil {
		return nil, errors.New(`"messages" must be a list of {"role": "…", "content": "…"}`)
	}
	for i, m := range c.messages {
		var role string
		if json.Unmarshal(m["role"], &role) != nil || !slices.Contains(roles, role) {
			return nil, fmt.Errorf(`message %d has the role %.40q, want one of %q under "role"`, i+1, role, roles)
		}
		if err := m.flattenContent(); err != nil {
			return nil, fmt.Errorf("message %d: %v", i+1, err)
		}
		weight := 1.0 // OpenAI's format excludes a reply from the loss with a weight of zero.
		if w := m["weight"]; w != nil && (json.Unmarshal(w, &weight) != nil || weight != 0 && weight != 1) {
			return nil, fmt.Errorf("message %d has the weight %.40s, want 0 or 1", i+1, w)
		}
		if role == "assistant" && weight == 1 && i > 0 {
			c.replies = append(c.replies, i)
		}
	}
	if c.replies == nil {
		return nil, errors.New("the conversation has no reply of the assistant to train on")
	}
	return c, nil
}

// flattenContent makes the content a string, which is what chat templates expect. It may be a list of text parts, or
// absent from a message that calls tools.
func (m message) flattenContent() (err error) {
	var text *string
	var parts []struct{ Text *string }
	content, calls := m["content"], m["tool_calls"]
	if json.Unmarshal(content, &text) == nil && text != nil {
		return nil
	}
	invalid := errors.New(`"content" must be a string or a list of text parts`)
	if content != nil && json.Unmarshal(content, &parts) != nil || parts == nil && (calls == nil || calls[0] != '[') {
		return invalid
	}
	var joined []byte
	for _, p := range parts {
		if p.Text == nil {
			return invalid
		}
		joined = append(joined, *p.Text...)
	}
	m["content"], err = json.Marshal(string(joined))
	return err
}

// An Encoder tokenizes examples. It runs the model's chat template, which is untrusted code, so use it only in a job.
type Encoder struct {
	// Truncated counts the examples so far that were longer than the length limit.
	Truncated int

	tokenizer *tokenizer.Tokenizer
	template  chattemplate.Template
	members   *keySet // the keys of messages that the template may read
	length    int
}

// NewEncoder returns an encoder for sequences of up to length tokens.
func NewEncoder(t *tokenizer.Tokenizer, length int) *Encoder {
	members := membersIn(t.Template + " " + t.ToolTemplate)
	return &Encoder{tokenizer: t, template: chattemplate.New(t), members: members, length: length}
}

// Sequences returns the training sequences of an example, or none if truncation leaves it without a target. In a
// conversation, the loss covers each reply of the assistant and the token that ends it. A preference has the sequence
// of its chosen reply, and then that of its rejected one.
func (e *Encoder) Sequences(example Example) (all []transformer.Sequence, err error) {
	samples, err := e.samples(example)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(samples, func(s sample) bool { return len(s.tokens)-1 > e.length }) {
		e.Truncated++
	}
	for _, s := range samples {
		if q := s.sequence(e.length); q.Targets() > 0 {
			all = append(all, q)
		}
	}
	if example.IsPreference() && len(all) < len(samples) {
		return nil, nil
	}
	return all, nil
}

func (e *Encoder) samples(example Example) ([]sample, error) {
	switch {
	case example.pair != nil:
		return e.pairSamples(example.pair)
	case example.chat != nil:
		return e.conversation(example.chat)
	}
	s := newSample(e.tokenizer, example.Prompt, example.Prompt+example.Completion)
	s.appendEOS(e.tokenizer)
	return []sample{s}, nil
}

// conversation returns a sample for each reply, in the context that the model would have when generating it. Usually
// that context extends the previous sample, and the two are joined. They stay apart if the template rewrites earlier
// turns, as Qwen 3's does.
func (e *Encoder) conversation(c *conversation) (all []sample, err error) {
	for _, i := range c.replies {
		s, err := e.reply(c, i)
		if err != nil {
			return nil, err
		}
		if n := len(all) - 1; n >= 0 && slices.Equal(all[n].tokens, s.tokens[:min(len(all[n].tokens), len(s.tokens))]) {
			copy(s.scored, all[n].scored)
			all = all[:n]
		}
		all = append(all, s)
		if len(s.tokens)-1 > e.length { // Later replies would be cut off entirely.
			break
		}
	}
	return all, nil
}

// templateDate is the date for templates that print one. It is fixed, so that training is reproducible.
var templateDate = time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC)

// render returns the prompt for reply i, and that prompt followed by the reply.
func (e *Encoder) render(c *conversation, i int) (prompt, text string, err error) {
	with := func(last ...message) []byte {
		b, _ := json.Marshal(append(c.messages[:i:i], last...)) // The messages were valid JSON when they were read.
		return b
	}
	if prompt, err = e.template.Prompt(with(), c.tools, templateDate); err != nil {
		return "", "", err
	}
	text, err = e.template.Conversation(with(c.messages[i]), c.tools, templateDate)
	if err != nil || strings.HasPrefix(text, prompt) {
		return prompt, text, err
	}
	// Some templates change the prompt once it has a reply; Mistral's drops the system message. The reply then starts
	// where the text differs from that with another reply.
	placeholder := message{"role": c.messages[i]["role"], "content": json.RawMessage(`"\u0001"`)}
	other, err := e.template.Conversation(with(placeholder), c.tools, templateDate)
	start := 0
	for start < min(len(text), len(other)) && text[start] == other[start] {
		start++
	}
	if strings.HasSuffix(text[:start], " ") && !strings.HasSuffix(prompt, " ") {
		start-- // The space belongs to the first token of the reply.
	}
	return prompt, prompt + text[start:], err
}

func (e *Encoder) reply(c *conversation, i int) (s sample, err error) {
	prompt, text, err := e.render(c, i)
	if err != nil {
		return s, err
	}
	s = newSample(e.tokenizer, prompt, text)
	for j, token := range s.tokens {
		if s.scored[j] && e.tokenizer.Ends(token) { // Generation stops here, so the rest is not the model's to write.
			return sample{s.tokens[:j+1], s.scored[:j+1]}, e.refuseEarlyEnd(c, i)
		}
	}
	s.appendEOS(e.tokenizer)
	return s, nil
}

// refuseEarlyEnd fails if the text of reply i goes on after a token that ends generation, as HTML's </s> may be. The
// rest of the reply would be dropped.
func (e *Encoder) refuseEarlyEnd(c *conversation, i int) error {
	var content string
	_ = json.Unmarshal(c.messages[i]["content"], &content) // flattenContent has made it a string.
	tokens := e.tokenizer.Encode(strings.TrimSpace(content))
	if end := slices.IndexFunc(tokens, e.tokenizer.Ends); end >= 0 && end < len(tokens)-1 {
		return fmt.Errorf("the reply %.60q goes on after one of the model's end tokens, such as </s> or <|im_end|>; "+
			"remove that token from its text", content)
	}
	return nil
}
