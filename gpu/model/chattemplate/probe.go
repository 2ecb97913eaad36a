package chattemplate

import (
	"encoding/json"
	"errors"
	"strings"

	"idlemesh/gpu/model/tokenizer"
)

// ToolSupport says how a model learns of the tools that it may call.
type ToolSupport uint8

// These are the kinds of tool support.
const (
	NoTools        ToolSupport = iota // the model has no chat template
	ToolsInPrompt                     // the template ignores tools, so the system message describes them
	ToolsInMessage                    // the template reads them from the system message, as Phi-4-mini's does
	NativeTools
)

// A CallFormat is the way in which a model writes a tool call.
type CallFormat uint8

// These are the formats of calls. The calls of Qwen3-Coder count as TaggedCalls.
const (
	BareCalls    CallFormat = iota // {"name": …, "arguments": …}
	LlamaCalls                     // {"name": …, "parameters": …}
	TaggedCalls                    // <tool_call>{"name": …, "arguments": …}</tool_call>
	MistralCalls                   // [TOOL_CALLS][{"name": …, "arguments": …}]
	TekkenCalls                    // [TOOL_CALLS]name[ARGS]{…}
	PhiCalls                       // <|tool_call|>[{"name": …, "arguments": …}]<|/tool_call|>
	GemmaCalls                     // <|tool_call>call:name{key:<|"|>…<|"|>}<tool_call|>
	HarmonyCalls                   // <|channel|>commentary to=functions.name<|message|>{…}; all messages have headers
)

// Thoughts returns the pairs of markers that enclose a model's reasoning.
func Thoughts() [][2]string {
	return [][2]string{{"<think>", "</think>"}, {"[THINK]", "[/THINK]"}, {"<|channel>thought", "<channel|>"}}
}

// A Profile describes what a model's chat template supports.
type Profile struct {
	// Err is not nil if the template cannot render even one question.
	Err   error
	Tools ToolSupport
	Calls CallFormat
	// Thought holds the markers of the model's reasoning. They are empty if the template has none.
	Thought [2]string
	// ThinkingSwitch reports whether enable_thinking or reasoning_effort changes the prompt.
	ThinkingSwitch bool

	template   Template
	needsParts bool // the template reads a content only as a list of parts, as some do for models with images
}

const probeTool = `{"type":"function","function":{"name":"probe_tool","description":"A probe.","parameters":` +
	`{"type":"object","properties":{"probe_parameter":{"type":"string","description":"A text."}},` +
	`"required":["probe_parameter"]}}}`

// Probe renders test conversations with a model's template, and with its separate template for tools if it has one.
func Probe(source, toolSource string) *Profile {
	t := &tokenizer.Tokenizer{Template: source, ToolTemplate: toolSource, Begin: tokenizer.None}
	p := &Profile{template: New(t)}
	question := Message{Role: "user", Content: "probe question"}
	in := Input{Messages: encodeMessages([]Message{question})}
	plain, err := p.template.Render(in)
	if !strings.Contains(plain, question.Content) {
		p.needsParts, question.asParts = true, true
		in.Messages = encodeMessages([]Message{question})
		if text, _ := p.template.Render(in); strings.Contains(text, question.Content) {
			plain, err = text, nil
		}
	}
	p.Err = err
	if err == nil && !strings.Contains(plain, question.Content) {
		p.Err = errors.New("the model's chat template leaves out the user's message")
	}
	if p.Err != nil || source == "" {
		return p
	}
	for _, variables := range []string{
		`{"enable_thinking":true}`, `{"enable_thinking":false}`,
		`{"reasoning_effort":"low"}`, `{"reasoning_effort":"high"}`,
	} {
		in.Variables = []byte(variables)
		text, err := p.template.Render(in)
		p.ThinkingSwitch = p.ThinkingSwitch || err == nil && text != plain
	}
	for _, markers := range Thoughts() {
		if strings.Contains(source, markers[0]) || strings.Contains(source, markers[1]) {
			p.Thought = markers
		}
	}
	p.probeTools(question)
	return p
}

func (p *Profile) probeTools(question Message) {
	render := func(messages ...Message) string {
		in := p.input(Conversation{Messages: messages, Tools: []json.RawMessage{[]byte(probeTool)}}, 0).Input
		text, _ := p.template.Render(in) // A template that fails does not support what is being probed.
		return text
	}
	for p.Tools = NativeTools; p.Tools > ToolsInPrompt; p.Tools-- {
		if text := render(question); strings.Contains(text, "probe_tool") || strings.Contains(text, "probe_parameter") {
			break
		}
	}
	call := Call{ID: "probe0001", Name: "probe_tool", Arguments: []byte(`{"probe_parameter":"a"}`)}
	text := render(question, Message{Role: "assistant", Calls: []Call{call}}, Message{Role: "tool", CallID: call.ID})
	switch {
	case strings.Contains(text, "<|channel|>commentary"):
		p.Calls, p.Thought = HarmonyCalls, [2]string{"<|channel|>analysis<|message|>", "<|end|>"}
	case strings.Contains(text, "<|tool_call>call:"):
		p.Calls = GemmaCalls
	case p.Tools == ToolsInMessage:
		p.Calls = PhiCalls
	case strings.Contains(text, "[ARGS]"):
		p.Calls = TekkenCalls
	case strings.Contains(text, "[TOOL_CALLS]"):
		p.Calls = MistralCalls
	case strings.Contains(text+render(question), "<tool_call>"):
		p.Calls = TaggedCalls
	case strings.Contains(text, `"probe_tool", "parameters"`):
		p.Calls = LlamaCalls
	}
}
