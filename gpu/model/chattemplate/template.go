// Package chattemplate renders conversations with the Jinja chat template of a model.
//
// A template is untrusted code. Use this package only inside a job, where time and memory are bounded.
package chattemplate

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ardanlabs/jinja"

	"idlemesh/gpu/model/tokenizer"
)

// Prompt renders a single user message, with an optional system message, as a generation prompt without the BOS
// token. The tokenizer must have a Template.
func Prompt(t *tokenizer.Tokenizer, system, question string) (string, error) {
	var messages []any
	if system != "" {
		messages = append(messages, map[string]any{"role": "system", "content": system})
	}
	messages = append(messages, map[string]any{"role": "user", "content": question})
	text, err := New(t).render(map[string]jinja.Value{"messages": jinja.FromGoValue(messages)}, true)
	if err != nil {
		return "", fmt.Errorf("%w; omit -system, or format the prompt yourself without -chat", err)
	}
	return text, nil
}

// A Template is a compiled chat template.
type Template struct {
	tokenizer *tokenizer.Tokenizer
	compiled  *jinja.Template
	err       error
}

// fallbackTemplate concatenates the messages, for a model that has no template.
const fallbackTemplate = `{% for m in messages %}{% if not loop.first and m.role != 'assistant' %}{{ '\n' }}{% endif %}{{ m.content }}{% endfor %}`

// indentedJSON matches the filter tojson(indent=N), which Llama 3's template uses to list tools. The Jinja library's
// own tojson sorts keys and escapes < and &, so its output differs from the model's training data. The library
// release that fixes this requires Go 1.27.
var indentedJSON = regexp.MustCompile(`\|\s*tojson\(\s*indent\s*=\s*(\d)\s*(?:,\s*ensure_ascii\s*=\s*[Ff]alse\s*)?\)`)

func indentJSON(args []jinja.Value, _ map[string]jinja.Value) (jinja.Value, error) {
	var b bytes.Buffer
	err := json.Indent(&b, []byte(args[0].AsString()), "", strings.Repeat(" ", int(args[1].AsInt())))
	return jinja.NewString(b.String()), err
}

// New compiles the template of t. Prompt reports any compile error.
func New(t *tokenizer.Tokenizer) Template {
	compiled, err := jinja.Compile(indentedJSON.ReplaceAllString(cmp.Or(t.Template, fallbackTemplate),
		"| tojson | indent_json($1)"))
	return Template{t, compiled, err}
}

// Prompt renders messages and tools, both JSON, as a generation prompt. tools may be empty.
func (t Template) Prompt(messages, tools []byte, now time.Time) (string, error) {
	return t.renderJSON(messages, tools, now, true)
}

// Conversation is like Prompt, but ends with the last message instead of the start of a reply.
func (t Template) Conversation(messages, tools []byte, now time.Time) (string, error) {
	return t.renderJSON(messages, tools, now, false)
}

func (t Template) renderJSON(messages, tools []byte, now time.Time, generationPrompt bool) (string, error) {
	values := map[string]jinja.Value{"tools": jinja.None(), "strftime_now": fixedClock(now)}
	for name, text := range map[string][]byte{"messages": messages, "tools": tools} {
		if len(text) == 0 {
			continue
		}
		if !json.Valid(text) {
			return "", fmt.Errorf("the %s are not valid JSON", name)
		}
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		values[name] = decodeOrdered(d)
	}
	return t.render(values, generationPrompt)
}

var dateLayout = strings.NewReplacer("%d", "02", "%m", "01", "%b", "Jan", "%B", "January", "%Y", "2006", "%A",
	"Monday", "%H", "15", "%M", "04", "%S", "05")

// fixedClock returns a strftime_now function that always formats the given time, so that every replica renders the
// same prompt.
func fixedClock(now time.Time) jinja.Value {
	return jinja.NewCallable("strftime_now", func(args []jinja.Value, _ map[string]jinja.Value) (jinja.Value, error) {
		if len(args) != 1 || !args[0].IsString() {
			return jinja.None(), errors.New("strftime_now requires a format string")
		}
		return jinja.NewString(now.UTC().Format(dateLayout.Replace(args[0].AsString()))), nil
	})
}

// decodeOrdered decodes valid JSON and preserves the order of keys, as the models' training data does.
func decodeOrdered(d *json.Decoder) jinja.Value {
	token, _ := d.Token()
	if _, opens := token.(json.Delim); !opens {
		return jinja.FromGoValue(token)
	}
	var items []jinja.Value
	for d.More() {
		items = append(items, decodeOrdered(d))
	}
	if end, _ := d.Token(); end == json.Delim(']') {
		return jinja.NewList(items)
	}
	dict := jinja.NewDict()
	for pair := range slices.Chunk(items, 2) {
		dict.AsDict().Set(pair[0].AsString(), pair[1])
	}
	return dict
}

func (t Template) render(values map[string]jinja.Value, generationPrompt bool) (text string, err error) {
	defer func() { // Recover from panics, so that a faulty template fails only this request and not the whole batch.
		if p := recover(); p != nil {
			err = fmt.Errorf("the model's chat template: %v", p)
		}
	}()
	begin, end := t.tokenizer.SpecialText()
	values["add_generation_prompt"] = jinja.NewBool(generationPrompt)
	values["bos_token"], values["eos_token"] = jinja.NewString(begin), jinja.NewString(end)
	values["indent_json"] = jinja.NewCallable("indent_json", indentJSON)
	if err = t.err; err == nil {
		text, err = t.compiled.RenderValues(values)
	}
	if err != nil {
		return "", fmt.Errorf("the model's chat template: %w", err)
	}
	if t.tokenizer.Begin != tokenizer.None {
		text = strings.TrimPrefix(text, begin)
	}
	return text, nil
}
