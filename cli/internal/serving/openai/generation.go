package openai

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/output"
	"idlemesh/cli/internal/serving/internal/picture"
	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/grammar"
	"idlemesh/gpu/model/protocol"
)

// A generation is a request for text, whichever route it came from.
type generation struct {
	options
	// The input is either prompts or a conversation.
	prompts      []prompt
	conversation chattemplate.Conversation

	tools      []tool
	toolChoice toolChoice
	format     answerFormat
	reasoning  reasoning
	logprobs   int  // alternatives for each token, plus one; zero means none
	onlyCount  bool // the request asks for the length of its prompt
}

// A tool is a function that the model may call.
type tool struct {
	Name        string          `json:"name"`
	Description string          `json:"description,omitempty"`
	Parameters  json.RawMessage `json:"parameters,omitempty"`
	Strict      bool            `json:"strict,omitempty"`
}

type toolChoice struct {
	none, required, single bool
	names                  []string // the tools that may be called; nil means all
}

// An answerFormat constrains an answer that is not a call.
type answerFormat struct {
	param   string // the field that asks for it
	schema  json.RawMessage
	pattern string
	strict  bool
}

type reasoning struct {
	param  string // the field that sets the effort
	effort string // empty for the model's default
	budget int    // tokens; zero means no limit
	// The optional field is set if the effort applies only to a model that supports it.
	optional bool
}

// A plan is a generation in the terms of one model.
type plan struct {
	requests []protocol.Request // one for each prompt
	syntax   output.Syntax
	images   []string // sources of the conversation's images
}

// templates probes each chat template once, so that catalogue entries of any age get the current probes.
type templates struct {
	profiles *lru.Cache[[2]string, func() *chattemplate.Profile]
	// The slots channel limits concurrent planning, which bounds the memory of templates and grammars in this process.
	slots chan struct{}
	// The pixels semaphore does the same for the images that are being decoded.
	pixels *semaphore.Weighted
}

func newTemplates() *templates {
	profiles, _ := lru.New[[2]string, func() *chattemplate.Profile](64) // The size is valid.
	return &templates{profiles, make(chan struct{}, runtime.GOMAXPROCS(0)+1), semaphore.NewWeighted(picture.MaxPixels)}
}

func (t *templates) profile(model *catalogue.Entry) *chattemplate.Profile {
	key := [2]string{model.Template, model.ToolTemplate}
	probe, ok := t.profiles.Get(key)
	if !ok {
		probe = sync.OnceValue(func() *chattemplate.Profile { return chattemplate.Probe(key[0], key[1]) })
		t.profiles.Add(key, probe)
	}
	return probe()
}

// plan checks a generation against a model, so that a faulty template or schema never reaches a replica.
func (t *templates) plan(g *generation, model *catalogue.Entry) (p plan, err error) {
	t.slots <- struct{}{}
	defer func() { <-t.slots }()
	if model.Images == nil && slices.ContainsFunc(g.conversation.Messages, chattemplate.Message.HasImages) {
		return p, takesNoImages(model)
	}
	p.syntax.Stop = g.Stop
	constraint := output.Constraint{Schema: g.format.schema, Pattern: g.format.pattern, MustCall: g.toolChoice.required}
	for _, prompt := range g.prompts {
		p.requests = append(p.requests, protocol.Request{Text: prompt.text, Tokens: prompt.tokens, MaxTokens: 16})
	}
	if g.prompts == nil {
		if constraint.Thought, err = p.addConversation(g, t.profile(model)); err != nil {
			return p, err
		}
	}
	schema, steps, err := p.grammar(g, constraint)
	for i := range p.requests {
		r := &p.requests[i]
		r.Schema, r.Options.Grammar, r.Logprobs = schema, steps, g.logprobs
	}
	return p, err
}

// addConversation adds the request for a chat, and returns the markers of the reasoning that the model may begin.
func (p *plan) addConversation(g *generation, profile *chattemplate.Profile) (thought [2]string, err error) {
	c := g.conversation
	if len(c.Messages) == 0 {
		return thought, invalid("messages", "at least one message is required")
	} else if profile.Err != nil {
		return thought, invalid("model",
			"%v; add the model again with a valid template, or use /v1/completions", profile.Err)
	}
	p.syntax.Format = profile.Calls
	if c.Tools, err = p.addTools(g, profile); err != nil {
		return thought, err
	}
	if c.Variables, err = g.reasoning.variables(profile, c.Variables); err != nil {
		return thought, err
	}
	in, err := profile.Prepare(c, time.Now())
	if err != nil {
		return thought, invalid("", "%v", err)
	}
	r := protocol.Request{
		Messages: in.Messages, Tools: in.Tools, Time: in.Now.Unix(),
		Options: protocol.Options{Variables: in.Variables, NoReply: in.NoReply, CutAt: in.CutAt},
	}
	begun := "" // the part of the reply that the prompt holds
	if c.Continue {
		begun = c.Messages[len(c.Messages)-1].Content
	}
	// A prompt that ends with a marker has begun the reasoning, or has closed it to switch it off.
	end, markers := strings.TrimSpace(in.Text), profile.Thought
	p.syntax.MayThink = begun == ""
	switch {
	case markers[0] == "":
	case strings.HasSuffix(end, markers[0]),
		strings.HasPrefix(begun, markers[0]) && !strings.Contains(begun, markers[1]):
		p.syntax.Thinking = markers[1]
	case begun == "" && !strings.HasSuffix(end, markers[1]):
		thought = markers
	}
	if g.reasoning.budget > 0 && (p.syntax.Thinking != "" || thought[0] != "") {
		r.Options.Thought = &protocol.ThoughtLimit{Begin: thought[0], End: markers[1], Tokens: g.reasoning.budget}
	}
	p.requests, p.images = append(p.requests, r), in.Images
	return thought, nil
}

// addTools returns the definitions for the template, and lets the output call the tools that tool_choice allows.
func (p *plan) addTools(g *generation, profile *chattemplate.Profile) (definitions []json.RawMessage, err error) {
	choice, seen := g.toolChoice, map[string]bool{}
	if choice.none || len(g.tools) == 0 && !choice.required {
		return nil, nil
	} else if profile.Tools == chattemplate.NoTools {
		return nil, invalid("tools", "this model has no chat template, so it cannot call tools; use another model")
	}
	for i, t := range g.tools {
		if t.Name == "" || seen[t.Name] {
			return nil, invalid("tools", "tool %d must be a function with a name of its own", i)
		}
		seen[t.Name] = true
		if isNull(t.Parameters) {
			t.Parameters = nil
		}
		if choice.names == nil || slices.Contains(choice.names, t.Name) {
			p.syntax.Tools = append(p.syntax.Tools,
				output.Tool{Name: t.Name, Parameters: t.Parameters, Strict: t.Strict})
		}
		if profile.Calls == chattemplate.HarmonyCalls { // Its template fails without a description.
			t.Description = cmp.Or(t.Description, t.Name)
		}
		t.Strict = false // Models were trained on definitions without this field.
		definitions = append(definitions, fmt.Appendf(nil, `{"type":"function","function":%s}`, encode(t)))
	}
	if len(p.syntax.Tools) == 0 || slices.ContainsFunc(choice.names, func(name string) bool { return !seen[name] }) {
		return nil, invalid("tool_choice", "must name functions that are in tools")
	}
	p.syntax.Single = choice.single
	return definitions, nil
}

var efforts = []string{"none", "minimal", "low", "medium", "high", "xhigh", "max"}

// nearestHarmonyEffort replaces the efforts that gpt-oss was not trained on.
var nearestHarmonyEffort = map[string]string{"none": "low", "minimal": "low", "xhigh": "high", "max": "high"}

// variables adds the template's switches for the effort to the variables that the request has set itself.
func (r reasoning) variables(
	p *chattemplate.Profile, own map[string]json.RawMessage,
) (map[string]json.RawMessage, error) {
	wanted, thinks := r.effort != "none" && r.effort != "minimal", p.Thought[0] != ""
	switch {
	case r.effort == "":
		return own, nil
	case !slices.Contains(efforts, r.effort):
		return nil, invalid(r.param, "the effort must be one of %s", strings.Join(efforts, ", "))
	case p.Calls == chattemplate.HarmonyCalls && r.effort == "none" && !r.optional:
	case p.ThinkingSwitch:
		if p.Calls == chattemplate.HarmonyCalls {
			r.effort = cmp.Or(nearestHarmonyEffort[r.effort], r.effort)
		}
		all := map[string]json.RawMessage{"enable_thinking": encode(wanted), "reasoning_effort": encode(r.effort)}
		maps.Copy(all, own)
		return all, nil
	case r.optional || wanted == thinks:
		return own, nil
	case wanted:
		return nil, invalid(r.param, "this model's chat template has no reasoning; omit the field")
	}
	return nil, invalid(r.param, "this model's chat template cannot switch reasoning off; omit the field")
}

// grammar returns the constraint in the form that the module takes: a schema if that suffices, and steps otherwise.
func (p *plan) grammar(g *generation, c output.Constraint) (schema, steps []byte, err error) {
	s := &p.syntax
	s.Constrained = slices.ContainsFunc(s.Tools, func(t output.Tool) bool { return t.Strict })
	err = checkStrictTools(s.Tools)
	if c.Schema != nil {
		err = cmp.Or(err, checkEnforced(g.format.param, "", g.format.strict, c.Schema))
	}
	if s.Constrained = s.Constrained || c.MustCall || c.Schema != nil || c.Pattern != ""; err != nil || !s.Constrained {
		return nil, nil, err
	}
	if g.conversation.Continue {
		return nil, nil, invalid(cmp.Or(g.format.param, "tools"), "a message that is continued cannot be constrained")
	}
	all := s.Grammar(c)
	if _, err := grammar.CompileSteps(all); err != nil {
		return nil, nil, invalid(cmp.Or(g.format.param, "tools"), "%v", err)
	}
	if len(s.Tools) == 0 && c.Schema != nil && c.Thought[0] == "" && s.Thinking == "" {
		return c.Schema, nil, nil
	}
	return nil, encode(all), nil
}

// checkStrictTools compiles the schemas together, so that they share one limit on work. If that fails, it bisects
// them to name the function.
func checkStrictTools(tools []output.Tool) error {
	var names []string
	var schemas []json.RawMessage
	for _, t := range tools {
		if t.Strict && t.Parameters != nil {
			names, schemas = append(names, t.Name), append(schemas, t.Parameters)
		}
	}
	checkUpTo := func(i int) error {
		return checkEnforced("tools", "function "+names[i]+": ", true, schemas[:i+1]...)
	}
	if len(names) == 0 || checkUpTo(len(names)-1) == nil {
		return nil
	}
	return checkUpTo(sort.Search(len(names)-1, func(i int) bool { return checkUpTo(i) != nil }))
}

func checkEnforced(param, subject string, withFormats bool, schemas ...json.RawMessage) error {
	var steps []grammar.Step
	for _, schema := range schemas {
		steps = append(steps, grammar.Step{Schema: schema, Next: []int{grammar.End}})
	}
	start, err := grammar.CompileSteps(steps)
	if err != nil {
		return invalid(param, "%s%v", subject, err)
	}
	keywords := slices.DeleteFunc(start.Unsupported(), func(keyword string) bool {
		return !withFormats && strings.HasPrefix(keyword, "format ") // JSON Schema takes a format for an annotation.
	})
	if len(keywords) > 0 {
		return invalid(param, "%sthe schema uses %.300s, which cannot be enforced; remove that",
			subject, strings.Join(keywords, ", "))
	}
	return nil
}
