package jinja

import (
	"strconv"
	"strings"
)

// An expression is a compiled expression.
type expression func(*scope) any

func constant(v any) expression { return func(*scope) any { return v } }

// counted charges each evaluation of e against the limits on steps and depth.
func counted(e expression) expression {
	return func(s *scope) any {
		s.enter()
		v := e(s)
		s.leave()
		return v
	}
}

func evaluate(s *scope, all []expression) []any {
	s.allocate(elementSize * len(all))
	values := make([]any, len(all))
	for i, e := range all {
		values[i] = e(s)
	}
	return values
}

// list calls item for each comma-separated element, and consumes the closing symbol.
func (p *parser) list(end string, item func()) {
	for !p.accept(end) {
		item()
		if !p.accept(",") {
			p.expect(end)
			return
		}
	}
}

// tuple parses one item, or several that form a tuple without parentheses.
func (p *parser) tuple(item func() expression) expression {
	items := []expression{item()}
	if !p.at(",") {
		return items[0]
	}
	for p.accept(",") && !p.at(")", "}}", "%}") {
		items = append(items, item())
	}
	return counted(func(s *scope) any { return tuple(evaluate(s, items)) })
}

func (p *parser) expression() expression {
	defer p.nest()()
	e := p.or()
	for p.accept("if") {
		then, condition, otherwise := e, p.or(), constant(undefined{"else"})
		if p.accept("else") {
			otherwise = p.expression()
		}
		e = counted(func(s *scope) any {
			if truth(condition(s)) {
				return then(s)
			}
			return otherwise(s)
		})
	}
	return e
}

func (p *parser) or() expression  { return p.logical("or", p.and) }
func (p *parser) and() expression { return p.logical("and", p.not) }

func (p *parser) logical(word string, operand func() expression) expression {
	e := operand()
	for p.accept(word) {
		left, right := e, operand()
		e = counted(func(s *scope) any {
			if v := left(s); truth(v) == (word == "or") {
				return v
			}
			return right(s)
		})
	}
	return e
}

func (p *parser) not() expression {
	if !p.accept("not") {
		return p.comparison()
	}
	defer p.nest()()
	return negated(p.not())
}

func negated(e expression) expression { return counted(func(s *scope) any { return !truth(e(s)) }) }

func (p *parser) comparison() expression {
	first := p.sum()
	var operators []string
	var operands []expression
	for {
		if p.accept("not", "in") {
			operators = append(operators, "not in")
		} else if p.at("==", "!=", "<", "<=", ">", ">=", "in") {
			operators = append(operators, p.next().text)
		} else {
			break
		}
		operands = append(operands, p.sum())
	}
	if operators == nil {
		return first
	}
	return counted(func(s *scope) any {
		left := first(s)
		for i, operator := range operators {
			right := operands[i](s)
			if !s.relation(operator, left, right) {
				return false
			}
			left = right
		}
		return true
	})
}

func (p *parser) sum() expression           { return p.binary(p.concatenation, "+", "-") }
func (p *parser) concatenation() expression { return p.binary(p.product, "~") }
func (p *parser) product() expression       { return p.binary(p.power, "*", "/", "//", "%") }
func (p *parser) power() expression         { return p.binary(p.filtered, "**") }

func (p *parser) binary(operand func() expression, operators ...string) expression {
	e := operand()
	for p.at(operators...) {
		operator := p.next().text
		left, right := e, operand()
		e = counted(func(s *scope) any { return s.arithmetic(operator, left(s), right(s)) })
	}
	return e
}

func (p *parser) filtered() expression {
	for e := p.unary(); ; {
		switch {
		case p.accept("|"):
			e = p.filter(e)
		case p.accept("is", "not"):
			e = negated(p.test(e))
		case p.accept("is"):
			e = p.test(e)
		default:
			return e
		}
	}
}

func (p *parser) unary() expression {
	if !p.at("-", "+") {
		return p.postfix(p.primary())
	}
	defer p.nest()()
	sign := p.next().text
	operand := p.unary()
	return counted(func(s *scope) any { return s.arithmetic(sign, 0, operand(s)) })
}

func (p *parser) filter(operand expression) expression {
	name, arguments := p.name(), noArguments
	if p.accept("(") {
		arguments = p.arguments()
	}
	return counted(func(s *scope) any { v := operand(s); return arguments(s).filter(name, v) })
}

func (p *parser) test(operand expression) expression {
	name, arguments := p.name(), noArguments
	kind := p.tokens[0].kind
	if p.accept("(") {
		arguments = p.arguments()
	} else if kind != symbolToken && !p.at("else", "or", "and") || p.at("[", "{") {
		one := p.postfix(p.primary())
		arguments = func(s *scope) call { return call{renderer: s.renderer, args: []any{one(s)}} }
	}
	return counted(func(s *scope) any { v := operand(s); return arguments(s).test(name, v) })
}

func noArguments(s *scope) call { return call{renderer: s.renderer} }

// arguments parses the arguments of a call, after the opening parenthesis.
func (p *parser) arguments() func(*scope) call {
	var names []string // empty for a positional argument, and * or ** for unpacking
	var values []expression
	p.list(")", func() {
		name := ""
		t := p.tokens[0]
		if p.at("*", "**") {
			name = p.next().text
		} else if t.kind == nameToken && p.accept(t.text, "=") {
			name = t.text
		}
		names, values = append(names, name), append(values, p.expression())
	})
	return func(s *scope) call {
		c := noArguments(s)
		for i, v := range evaluate(s, values) {
			switch names[i] {
			case "":
				c.args = append(c.args, v)
			case "*":
				c.args = append(c.args, s.iterate(v)...)
				s.created(c.args)
			case "**":
				s.update(&c.keywords, v)
			default:
				c.keywords.set(names[i], v)
			}
		}
		return c
	}
}

func (p *parser) postfix(e expression) expression {
	for {
		operand := e
		switch {
		case p.accept("."):
			if p.tokens[0].kind == numberToken {
				index := p.primary()
				e = func(s *scope) any { return s.item(operand(s), index(s)) }
				break
			}
			name := p.name()
			e = func(s *scope) any { return attribute(operand(s), name) }
		case p.accept("["):
			e = p.subscript(operand)
		case p.accept("("):
			arguments := p.arguments()
			e = func(s *scope) any { f := operand(s); return arguments(s).invoke(f) }
		default:
			return e
		}
		e = counted(e)
	}
}

func (p *parser) subscript(operand expression) expression {
	parts, colons := []expression{constant(nil), constant(nil), constant(nil)}, 0
	for {
		if !p.at(":", "]") {
			parts[colons] = p.expression()
		}
		if colons == 2 || !p.accept(":") {
			break
		}
		colons++
	}
	p.expect("]")
	if colons == 0 {
		return func(s *scope) any { return s.item(operand(s), parts[0](s)) }
	}
	return func(s *scope) any { return s.slice(operand(s), parts[0](s), parts[1](s), parts[2](s)) }
}

func (p *parser) primary() expression {
	switch kind := p.tokens[0].kind; {
	case p.at("true", "True", "false", "False"):
		return constant(strings.EqualFold(p.name(), "true"))
	case p.accept("none"), p.accept("None"):
		return constant(nil)
	case kind == nameToken:
		name := p.name()
		return func(s *scope) any { s.step(1); return s.lookup(name) }
	case kind == stringToken:
		var text strings.Builder
		for p.tokens[0].kind == stringToken {
			text.WriteString(p.next().text)
		}
		return constant(text.String())
	case kind == numberToken:
		text := strings.ReplaceAll(p.next().text, "_", "")
		if n, err := strconv.ParseInt(text, 0, 64); err == nil {
			return constant(int(n))
		}
		return constant(parseNumber(text))
	case p.accept("(", ")"):
		return constant(tuple{})
	case p.accept("("):
		e := p.tuple(p.expression)
		p.expect(")")
		return e
	case p.accept("["):
		var items []expression
		p.list("]", func() { items = append(items, p.expression()) })
		return counted(func(s *scope) any { return evaluate(s, items) })
	case p.accept("{"):
		return p.dictionary()
	}
	p.expected("an expression")
	return nil
}

func (p *parser) dictionary() expression {
	var pairs []expression
	p.list("}", func() {
		pairs = append(pairs, p.expression())
		p.expect(":")
		pairs = append(pairs, p.expression())
	})
	return counted(func(s *scope) any {
		s.allocate(8 * elementSize)
		d, values := new(dict), evaluate(s, pairs)
		for i := 0; i < len(values); i += 2 {
			s.scan(values[i])
			d.set(values[i], values[i+1])
		}
		return d
	})
}
