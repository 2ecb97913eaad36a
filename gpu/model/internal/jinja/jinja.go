// Package jinja renders the Jinja templates of language models within fixed limits.
//
// It follows Jinja2 as Hugging Face's transformers configures it: an immutable sandbox with trim_blocks,
// lstrip_blocks, loop controls and Python's JSON. Templates cannot include or extend others. Every rendering is
// limited in depth, steps and memory, and the limits count operations, so they give the same result on every machine.
// A Template is safe for concurrent use.
package jinja

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

const (
	maxSource    = 1 << 20
	maxNesting   = 100       // of the template's syntax and of JSON input
	maxDepth     = 1000      // of statements, expressions and values in progress
	maxSteps     = 4 << 20   // evaluated nodes and visited elements
	maxString    = 4 << 20   // bytes in one string, including the output
	maxAllocated = 128 << 20 // bytes over a whole rendering
	bytesPerStep = 32        // of a string that an operation scans
	elementSize  = 32        // bytes charged for each element of a list or dictionary
)

// ErrLimit is wrapped by the error of a rendering that exceeds a limit.
var ErrLimit = errors.New("limit exceeded")

// A Template is a compiled template.
type Template struct{ body statement }

// Compile parses a template.
func Compile(source string) (t *Template, err error) {
	defer catch(&err)
	if len(source) > maxSource {
		fail("%w: the template is longer than %d KiB", ErrLimit, maxSource>>10)
	}
	p := parser{tokens: lex(source)}
	body, _ := p.body()
	return &Template{body}, nil
}

// Render returns the template's output. The values are nil, bool, int, float64, string, or results of FromJSON.
// The function strftime_now formats now.
func (t *Template) Render(values map[string]any, now time.Time) (text string, err error) {
	defer catch(&err)
	s := &scope{renderer: &renderer{out: new(strings.Builder), values: values, now: now}}
	t.body(s)
	return s.out.String(), nil
}

// A failure is the panic value that ends parsing or rendering.
type failure struct{ error }

func fail(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

func catch(err *error) {
	switch p := recover().(type) {
	case nil:
	case failure:
		*err = p.error
	default:
		panic(p)
	}
}

// A renderer holds the output and the resource counters of one rendering.
type renderer struct {
	out                     *strings.Builder
	values                  map[string]any
	now                     time.Time
	depth, steps, allocated int
}

func (r *renderer) step(n int) {
	if r.steps += n; r.steps > maxSteps {
		fail("%w: rendering takes more than %d steps", ErrLimit, maxSteps)
	}
}

func (r *renderer) enter() {
	r.step(1)
	if r.depth++; r.depth > maxDepth {
		fail("%w: the recursion is too deep", ErrLimit)
	}
}

func (r *renderer) leave() { r.depth-- }

// allocate charges for a value of n bytes. Operations that can multiply a size call it before they allocate.
func (r *renderer) allocate(n int) {
	if r.allocated += n; n < 0 || n > maxString || r.allocated > maxAllocated {
		fail("%w: rendering needs too much memory", ErrLimit)
	}
}

// scan charges for reading the values once.
func (r *renderer) scan(values ...any) {
	for _, v := range values {
		if s, ok := v.(string); ok {
			r.step(len(s) / bytesPerStep)
		}
	}
}

// created charges for a new value and returns it.
func (r *renderer) created(v any) any {
	if s, ok := v.(string); ok {
		r.allocate(len(s))
	} else if items, ok := sequence(v); ok {
		r.allocate(elementSize * len(items))
	}
	return v
}

func (r *renderer) write(b *strings.Builder, text string) {
	r.allocate(len(text))
	if b.Len()+len(text) > maxString {
		fail("%w: the output is longer than %d MiB", ErrLimit, maxString>>20)
	}
	b.WriteString(text)
}

// A scope holds the variables of the template, of one loop iteration or of one macro call.
type scope struct {
	*renderer
	parent    *scope
	variables []variable
}

type variable struct {
	name  string
	value any
}

func (s *scope) child() *scope { return &scope{renderer: s.renderer, parent: s} }

func (s *scope) set(name string, value any) {
	s.step(len(s.variables) / bytesPerStep)
	for i := range s.variables {
		if s.variables[i].name == name {
			s.variables[i].value = value
			return
		}
	}
	s.allocate(elementSize)
	s.variables = append(s.variables, variable{name, value})
}

func (s *scope) lookup(name string) any {
	for at := s; at != nil; at = at.parent {
		s.step(len(at.variables) / bytesPerStep)
		for _, v := range at.variables {
			if v.name == name {
				return v.value
			}
		}
	}
	if v, ok := s.values[name]; ok {
		return v
	}
	if f := global(name); f != nil {
		return f
	}
	return undefined{name}
}

// capture returns the output of body instead of writing it.
func (s *scope) capture(body statement) (string, flow) {
	outer := s.out
	s.out = new(strings.Builder)
	f := body(s)
	text := s.out.String()
	s.out = outer
	return text, f
}
