// Package chattemplate words a question as a model has learnt to be asked, by the template in its file.
//
// A template is a stranger's program: use this package inside a job, whose time and memory are bounded.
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

// Prompt returns the text that the model's answer follows, without the token that begins every
// text. t has a Template; system may be empty.
func Prompt(t *tokenizer.Tokenizer, system, question string) (string, error) {
	var messages []any
	if system != "" {
		messages = append(messages, map[string]any{"role": "system", "content": system})
	}
	messages = append(messages, map[string]any{"role": "user", "content": question})
	text, err := New(t).render(map[string]jinja.Value{"messages": jinja.FromGoValue(messages)})
	if err != nil {
		return "", fmt.Errorf("%w: leave out -system, or word the prompt yourself without -chat", err)
	}
	return text, nil
}

// A Template words whole conversations.
type Template struct {
	vocab    *tokenizer.Tokenizer
	compiled *jinja.Template
	err      error
}

// plain lets a model without a template go on with what was said.
const plain = `{% for m in messages %}{% if not loop.first and m.role != 'assistant' %}{{ '\n' }}{% endif %}{{ m.content }}{% endfor %}`

// indentedJSON is how Llama 3 is shown its tools. For that the library sorts keys and escapes < and &,
// which no model has learnt; the versions in which that is mended need Go 1.27.
var indentedJSON = regexp.MustCompile(`\|\s*tojson\(\s*indent\s*=\s*(\d)\s*(?:,\s*ensure_ascii\s*=\s*[Ff]alse\s*)?\)`)

func indentJSON(args []jinja.Value, _ map[string]jinja.Value) (jinja.Value, error) {
	var b bytes.Buffer
	err := json.Indent(&b, []byte(args[0].AsString()), "", strings.Repeat(" ", int(args[1].AsInt())))
	return jinja.NewString(b.String()), err
}

// New compiles the template of t. What is wrong with it, Prompt says.
func New(t *tokenizer.Tokenizer) Template {
	compiled, err := jinja.Compile(indentedJSON.ReplaceAllString(cmp.Or(t.Template, plain), "| tojson | indent_json($1)"))
	return Template{t, compiled, err}
}

// Prompt returns the text that the answer to messages follows. They and tools, which may be empty, are JSON.
func (t Template) Prompt(messages, tools []byte, now time.Time) (string, error) {
	values := map[string]jinja.Value{"tools": jinja.None(), "strftime_now": clock(now)}
	for name, text := range map[string][]byte{"messages": messages, "tools": tools} {
		if len(text) == 0 {
			continue
		}
		if !json.Valid(text) {
			return "", fmt.Errorf("%s are not JSON", name)
		}
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		values[name] = value(d)
	}
	return t.render(values)
}

var dateLayout = strings.NewReplacer("%d", "02", "%m", "01", "%b", "Jan", "%B", "January", "%Y", "2006", "%A", "Monday", "%H", "15", "%M", "04", "%S", "05")

// clock stands still, so that a prompt with the date is the same wherever it is worded again.
func clock(now time.Time) jinja.Value {
	return jinja.NewCallable("strftime_now", func(args []jinja.Value, _ map[string]jinja.Value) (jinja.Value, error) {
		if len(args) != 1 || !args[0].IsString() {
			return jinja.None(), errors.New("strftime_now wants a format")
		}
		return jinja.NewString(now.UTC().Format(dateLayout.Replace(args[0].AsString()))), nil
	})
}

// value reads valid JSON with its keys in order, as models have learnt to see tools.
func value(d *json.Decoder) jinja.Value {
	token, _ := d.Token()
	if _, opens := token.(json.Delim); !opens {
		return jinja.FromGoValue(token)
	}
	var items []jinja.Value
	for d.More() {
		items = append(items, value(d))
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

func (t Template) render(values map[string]jinja.Value) (text string, err error) {
	defer func() { // one conversation must not end those beside it
		if p := recover(); p != nil {
			err = fmt.Errorf("the model's chat template: %v", p)
		}
	}()
	begin, end := t.vocab.Borders()
	values["add_generation_prompt"], values["bos_token"], values["eos_token"] = jinja.NewBool(true), jinja.NewString(begin), jinja.NewString(end)
	values["indent_json"] = jinja.NewCallable("indent_json", indentJSON)
	if err = t.err; err == nil {
		text, err = t.compiled.RenderValues(values)
	}
	if err != nil {
		return "", fmt.Errorf("the model's chat template: %w", err)
	}
	if t.vocab.Begin != tokenizer.None {
		text = strings.TrimPrefix(text, begin)
	}
	return text, nil
}
