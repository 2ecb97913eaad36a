// Package chattemplate renders conversations with the Jinja chat template of a model.
//
// It also finds out what a template supports, and adapts conversations to it. A template is untrusted code, so each
// rendering is limited in depth, steps and memory. Templates and profiles are safe for concurrent use.
package chattemplate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"idlemesh/gpu/model/internal/jinja"
	"idlemesh/gpu/model/tokenizer"
)

// Prompt renders a single user message, with an optional system message, as a generation prompt without the BOS
// token. The tokenizer must have a Template.
func Prompt(t *tokenizer.Tokenizer, system, question string) (string, error) {
	var messages []Message
	if system != "" {
		messages = append(messages, Message{Role: "system", Content: system})
	}
	messages = append(messages, Message{Role: "user", Content: question})
	text, err := New(t).Prompt(encodeMessages(messages), nil, time.Now())
	if err != nil {
		return "", fmt.Errorf("%w; omit -system, or format the prompt yourself without -chat", err)
	}
	return text, nil
}

// A Template is a compiled chat template.
type Template struct {
	tokenizer *tokenizer.Tokenizer
	sources   *sources
}

// The sources type compiles a model's templates at their first use.
type sources struct {
	chat, withTools func() (*jinja.Template, error)
}

// fallbackTemplate concatenates the messages, for a model that has no template.
const fallbackTemplate = `{% for m in messages %}{% if not loop.first and m.role != 'assistant' %}{{ '\n' }}` +
	`{% endif %}{{ m.content }}{% endfor %}`

// New returns the template of t. Rendering reports any compile error.
func New(t *tokenizer.Tokenizer) Template {
	lazily := func(source string) func() (*jinja.Template, error) {
		return sync.OnceValues(func() (*jinja.Template, error) { return jinja.Compile(source) })
	}
	s := &sources{chat: lazily(cmp.Or(t.Template, fallbackTemplate))}
	s.withTools = s.chat
	if t.ToolTemplate != "" {
		s.withTools = lazily(t.ToolTemplate)
	}
	return Template{t, s}
}

// An Input holds the arguments of a template.
type Input struct {
	// Messages and Tools are JSON lists, and Variables is a JSON object with further variables. Only Messages is
	// required.
	Messages, Tools, Variables []byte
	Now                        time.Time
	// NoReply ends the text with the last message, instead of the start of a reply.
	NoReply bool
	// CutAt, if not empty, is a marker within the last message. The text ends before it, so that the model continues
	// that message.
	CutAt string
}

// Prompt renders messages and tools, both JSON, as a generation prompt. tools may be empty.
func (t Template) Prompt(messages, tools []byte, now time.Time) (string, error) {
	return t.Render(Input{Messages: messages, Tools: tools, Now: now})
}

// Conversation is like Prompt, but ends with the last message instead of the start of a reply.
func (t Template) Conversation(messages, tools []byte, now time.Time) (string, error) {
	return t.Render(Input{Messages: messages, Tools: tools, Now: now, NoReply: true})
}

// Render returns the text for an input, without the BOS token if the tokenizer adds that itself.
func (t Template) Render(in Input) (text string, err error) {
	values, err := t.values(in)
	if err != nil {
		return "", err
	}
	compile := t.sources.chat
	if len(in.Tools) > 0 {
		compile = t.sources.withTools
	}
	compiled, err := compile()
	if err == nil {
		text, err = compiled.Render(values, in.Now)
	}
	if err != nil {
		return "", fmt.Errorf("the model's chat template: %w", err)
	}
	begin, _ := t.tokenizer.SpecialText()
	if t.tokenizer.Begin != tokenizer.None {
		text = strings.TrimPrefix(text, begin)
	}
	end := strings.LastIndex(text, in.CutAt)
	if end < 0 {
		return "", errors.New("the model's chat template leaves out the message that is to be continued")
	}
	return text[:end], nil
}

func (t Template) values(in Input) (map[string]any, error) {
	var texts map[string]json.RawMessage
	if len(in.Variables) > 0 && json.Unmarshal(in.Variables, &texts) != nil {
		return nil, errors.New("the variables are not a JSON object")
	} else if texts == nil {
		texts = map[string]json.RawMessage{}
	}
	texts["messages"], texts["tools"] = in.Messages, in.Tools
	begin, end := t.tokenizer.SpecialText()
	values := map[string]any{"tools": nil, "documents": nil, "bos_token": begin, "eos_token": end}
	for name, text := range texts {
		if len(text) == 0 {
			continue
		}
		v, err := jinja.FromJSON(text)
		if err != nil {
			return nil, fmt.Errorf("the template's variable %.40q: %w", name, err)
		}
		values[name] = v
	}
	values["add_generation_prompt"] = !in.NoReply
	return values, nil
}
