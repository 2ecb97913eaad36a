package jinja

import (
	"slices"
	"strings"
)

// A statement is a compiled part of a template.
type statement func(*scope) flow

// A flow tells the enclosing loop how a statement ended.
type flow uint8

const (
	proceed flow = iota
	breakLoop
	continueLoop
)

// A parser compiles tokens to closures by recursive descent.
type parser struct {
	tokens         []token
	nesting, loops int
}

func (p *parser) next() token {
	t := p.tokens[0]
	if t.kind != endToken {
		p.tokens = p.tokens[1:]
	}
	return t
}

// at reports whether the next token is one of the given keywords or symbols.
func (p *parser) at(words ...string) bool {
	t := p.tokens[0]
	return (t.kind == nameToken || t.kind == symbolToken) && slices.Contains(words, t.text)
}

// accept consumes a series of keywords or symbols if all of them come next.
func (p *parser) accept(words ...string) bool {
	before := p.tokens
	for _, word := range words {
		if !p.at(word) {
			p.tokens = before
			return false
		}
		p.next()
	}
	return true
}

func (p *parser) expected(what string) {
	fail("line %d: expected %s, found %.40q", p.tokens[0].line, what, p.tokens[0].text)
}

func (p *parser) expect(word string) {
	if !p.accept(word) {
		p.expected(word)
	}
}

func (p *parser) name() string {
	if p.tokens[0].kind != nameToken {
		p.expected("a name")
	}
	return p.next().text
}

func (p *parser) nest() func() {
	if p.nesting++; p.nesting > maxNesting {
		fail("line %d: %w: the template is nested too deeply", p.tokens[0].line, ErrLimit)
	}
	return func() { p.nesting-- }
}

// body parses statements up to a tag with one of the given names, and returns that name.
func (p *parser) body(ends ...string) (_ statement, end string) {
	defer p.nest()()
	var all []statement
	for end == "" && (p.tokens[0].kind != endToken || len(ends) > 0) {
		switch t := p.next(); {
		case t.kind == endToken:
			p.expected("{% " + ends[len(ends)-1] + " %}")
		case t.kind == textToken:
			all = append(all, output(constant(t.text)))
		case t.text == "{{":
			all = append(all, output(p.tuple(p.expression)))
			p.expect("}}")
		case p.at(ends...):
			end = p.name()
		default:
			all = append(all, p.tag())
			p.expect("%}")
		}
	}
	return func(s *scope) (f flow) {
		s.enter()
		for i := 0; i < len(all) && f == proceed; i++ {
			s.step(1)
			f = all[i](s)
		}
		s.leave()
		return f
	}, end
}

// block closes the current tag and parses the body that follows.
func (p *parser) block(ends ...string) (statement, string) {
	p.accept(":")
	p.expect("%}")
	return p.body(ends...)
}

func output(e expression) statement {
	return func(s *scope) flow {
		text := s.str(e(s))
		s.write(s.out, text)
		return proceed
	}
}

func (p *parser) tag() statement {
	line := p.tokens[0].line
	switch name := p.name(); {
	case name == "if":
		return p.ifTag()
	case name == "for":
		return p.forTag()
	case name == "set":
		return p.setTag()
	case name == "with":
		return p.withTag()
	case name == "macro":
		name := p.name()
		macro := p.macro(name, p.parameters(), "endmacro")
		return func(s *scope) flow { s.set(name, macro(s)); return proceed }
	case name == "call":
		return p.callTag()
	case name == "filter":
		return output(p.capturedBlock(true, "endfilter"))
	case name == "generation": // transformers uses this tag to mark the assistant's tokens.
		return output(p.capturedBlock(false, "endgeneration"))
	case name == "break" && p.loops > 0:
		return func(*scope) flow { return breakLoop }
	case name == "continue" && p.loops > 0:
		return func(*scope) flow { return continueLoop }
	default:
		fail("line %d: unexpected tag %.40q", line, name)
		return nil
	}
}

func (p *parser) ifTag() statement {
	var conditions []expression
	var bodies []statement
	for end := "elif"; end != "endif"; {
		condition, ends := constant(true), []string{"endif"}
		if end == "elif" {
			condition, ends = p.tuple(p.or), []string{"elif", "else", "endif"}
		}
		var body statement
		body, end = p.block(ends...)
		conditions, bodies = append(conditions, condition), append(bodies, body)
	}
	return func(s *scope) flow {
		for i, condition := range conditions {
			s.step(1)
			if truth(condition(s)) {
				return bodies[i](s)
			}
		}
		return proceed
	}
}

// A target assigns a value to a name, to several names, or to the attribute of a namespace.
type target func(*scope, any)

func (p *parser) target() target {
	defer p.nest()()
	parts := []target{p.singleTarget()}
	for p.accept(",") {
		parts = append(parts, p.singleTarget())
	}
	if len(parts) == 1 {
		return parts[0]
	}
	return func(s *scope, v any) {
		items := s.iterate(v)
		if len(items) != len(parts) {
			fail("cannot unpack %d values into %d names", len(items), len(parts))
		}
		for i, assign := range parts {
			assign(s, items[i])
		}
	}
}

func (p *parser) singleTarget() target {
	if p.accept("(") {
		inner := p.target()
		p.expect(")")
		return inner
	}
	name := p.name()
	if !p.accept(".") {
		return func(s *scope, v any) { s.set(name, v) }
	}
	attribute := p.name()
	return func(s *scope, v any) {
		n, ok := s.lookup(name).(namespace)
		if !ok {
			fail("cannot assign an attribute of %q, which is not a namespace", name)
		}
		n.set(attribute, v)
	}
}

func (p *parser) setTag() statement {
	assign := p.target()
	var value expression
	if p.accept("=") {
		value = p.tuple(p.expression)
	} else {
		value = p.capturedBlock(p.accept("|"), "endset")
	}
	return func(s *scope) flow { assign(s, value(s)); return proceed }
}

// capturedBlock parses optional filters and a block, and returns an expression for the block's filtered output.
func (p *parser) capturedBlock(filtered bool, end string) expression {
	var body statement
	e := expression(func(s *scope) any { text, _ := s.child().capture(body); return text })
	for ; filtered; filtered = p.accept("|") {
		e = p.filter(e)
	}
	body, _ = p.block(end)
	return e
}

func (p *parser) withTag() statement {
	var targets []target
	var values []expression
	for more := !p.at("%}"); more; more = p.accept(",") {
		targets = append(targets, p.singleTarget())
		p.expect("=")
		values = append(values, p.expression())
	}
	body, _ := p.block("endwith")
	return func(s *scope) flow {
		inner := s.child()
		for i, assign := range targets {
			assign(inner, values[i](s))
		}
		return body(inner)
	}
}

// A forLoop is a compiled for tag.
type forLoop struct {
	assign          target
	condition       expression
	body, otherwise statement
	recursive       bool
}

func (p *parser) forTag() statement {
	f := &forLoop{assign: p.target()}
	p.expect("in")
	items := p.tuple(p.or)
	if p.accept("if") {
		f.condition = p.expression()
	}
	f.recursive = p.accept("recursive")
	p.loops++
	body, end := p.block("else", "endfor")
	p.loops--
	f.body = body
	if end == "else" {
		f.otherwise, _ = p.block("endfor")
	}
	return func(s *scope) flow { return f.run(s, items(s), 0) }
}

func (f *forLoop) run(s *scope, iterable any, depth int) flow {
	l := &loop{depth: depth, rest: s.iterate(iterable), passes: func(item any) bool {
		s.step(1)
		if f.condition == nil {
			return true
		}
		inner := s.child()
		f.assign(inner, item)
		return truth(f.condition(inner))
	}}
	if f.recursive {
		l.recurse = func(items any) any {
			text, _ := s.capture(func(s *scope) flow { return f.run(s, items, depth+1) })
			return text
		}
	}
	for ; l.has(l.index); l.index++ {
		inner := s.child()
		inner.set("loop", l)
		f.assign(inner, l.items[l.index])
		if f.body(inner) == breakLoop {
			break
		}
	}
	if len(l.items) == 0 && f.otherwise != nil {
		return f.otherwise(s.child())
	}
	return proceed
}

// A loop is the value of the variable "loop". It applies the loop's condition lazily, as Jinja2 does, because the
// body may change a namespace that the condition reads.
type loop struct {
	items, rest  []any
	passes       func(any) bool
	index, depth int
	recurse      func(any) any
	previous     any // arguments of the last call of loop.changed
}

func (l *loop) has(index int) bool {
	for len(l.items) <= index && len(l.rest) > 0 {
		item := l.rest[0]
		l.rest = l.rest[1:]
		if l.passes(item) {
			l.items = append(l.items, item)
		}
	}
	return index >= 0 && index < len(l.items)
}

func (l *loop) length() int {
	l.has(len(l.items) + len(l.rest))
	return len(l.items)
}

func (l *loop) attribute(name string) any {
	base := 1
	if strings.HasSuffix(name, "0") {
		base = 0
	}
	switch name {
	case "index", "index0":
		return l.index + base
	case "revindex", "revindex0":
		return l.length() - l.index - 1 + base
	case "depth", "depth0":
		return l.depth + base
	case "first":
		return l.index == 0
	case "last":
		return !l.has(l.index + 1)
	case "length":
		return l.length()
	case "previtem":
		if l.has(l.index - 1) {
			return l.items[l.index-1]
		}
	case "nextitem":
		if l.has(l.index + 1) {
			return l.items[l.index+1]
		}
	case "cycle":
		return function(func(c call) any { return c.required(l.index%max(len(c.args), 1), "") })
	case "changed":
		return function(func(c call) any {
			changed := !c.equal(l.previous, c.args)
			l.previous = c.args
			return changed
		})
	}
	return undefined{name}
}

type parameter struct {
	name     string
	fallback expression
}

func (p *parser) parameters() (all []parameter) {
	p.expect("(")
	p.list(")", func() {
		name := p.name()
		fallback := constant(undefined{name})
		if p.accept("=") {
			fallback = p.expression()
		}
		all = append(all, parameter{name, fallback})
	})
	return all
}

// macro parses the body of a macro, and returns an expression that binds it to the defining scope.
func (p *parser) macro(name string, parameters []parameter, end string) expression {
	loops, tokens := p.loops, p.tokens
	p.loops = 0
	body, _ := p.block(end)
	p.loops, tokens = loops, tokens[:len(tokens)-len(p.tokens)]
	takesExtra := slices.ContainsFunc(tokens, func(t token) bool { return t.kind == nameToken && t.text == "varargs" })
	return func(s *scope) any {
		return function(func(c call) any {
			inner, extra := s.child(), new(dict)
			if len(c.args) > len(parameters) && !takesExtra {
				fail("macro %q takes at most %d arguments", name, len(parameters))
			}
			for _, key := range c.keywords.keys {
				if key == "caller" {
					inner.set("caller", c.keywords.values[key])
				} else if !slices.ContainsFunc(parameters, func(p parameter) bool { return p.name == key }) {
					extra.set(key, c.keywords.values[key])
				}
			}
			inner.set("varargs", tuple(c.args[min(len(c.args), len(parameters)):]))
			inner.set("kwargs", extra)
			for i, parameter := range parameters {
				v, given := c.argument(i, parameter.name)
				if !given {
					v = parameter.fallback(inner)
				}
				inner.set(parameter.name, v)
			}
			text, _ := inner.capture(body)
			return text
		})
	}
}

func (p *parser) callTag() statement {
	var parameters []parameter
	if p.at("(") {
		parameters = p.parameters()
	}
	name := p.name()
	p.expect("(")
	arguments := p.arguments()
	caller := p.macro("caller", parameters, "endcall")
	return output(func(s *scope) any {
		c := arguments(s)
		c.keywords.set("caller", caller(s))
		return c.invoke(s.lookup(name))
	})
}
