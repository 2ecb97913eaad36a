package grammar

// syntax has the rules of JSON. Spaces and digits are bounded, since a model may never stop writing them.
type syntax struct {
	space, comma, character, value *rule
	types                          map[string]*rule
}

func newSyntax() syntax {
	s := syntax{space: maybe(either(text(" "), seq(text("\n"), repeat(oneOf(" \t"), 0, 20)))), character: character(), value: either()}
	s.comma = seq(text(","), s.space)
	digit := span('0', '9')
	integer := seq(maybe(text("-")), either(text("0"), seq(span('1', '9'), repeat(digit, 0, 15))))
	s.types = map[string]*rule{"integer": integer, "null": text("null"), "boolean": either(text("true"), text("false")),
		"number": seq(integer, maybe(text("."), repeat(digit, 1, 17)), maybe(oneOf("eE"), maybe(oneOf("+-")), repeat(digit, 1, 2)))}
	s.value.parts = []*rule{s.types["number"], s.types["null"], s.types["boolean"], s.quoted(0, -1), s.list("[]", s.value, 0, -1), s.dictionary(s.value)}
	return s
}

// character is one of a string, in valid UTF-8 or escaped.
func character() *rule {
	more, hex := span(0x80, 0xbf), either(span('0', '9'), span('a', 'f'), span('A', 'F'))
	return either(span(' ', '!'), span('#', '['), span(']', '~'),
		seq(text(`\`), either(oneOf(`"\/bfnrt`), seq(text("u"), hex, hex, hex, hex))),
		seq(span(0xc2, 0xdf), more),
		seq(either(seq(text("\xe0"), span(0xa0, 0xbf)), seq(either(span(0xe1, 0xec), span(0xee, 0xef)), more), seq(text("\xed"), span(0x80, 0x9f))), more),
		seq(either(seq(text("\xf0"), span(0x90, 0xbf)), seq(span(0xf1, 0xf3), more), seq(text("\xf4"), span(0x80, 0x8f))), more, more))
}

func (s syntax) quoted(least, most int) *rule {
	return seq(text(`"`), repeat(s.character, least, most), text(`"`))
}

func (s syntax) member(name, value *rule) *rule { return seq(name, text(":"), maybe(text(" ")), value) }

func (s syntax) dictionary(value *rule) *rule {
	return s.list("{}", s.member(s.quoted(0, -1), value), 0, -1)
}

func (s syntax) list(brackets string, item *rule, least, most int) *rule {
	if most == 0 {
		return text(brackets)
	}
	items := seq(s.space, item, repeat(seq(s.comma, item), max(least-1, 0), most-1), s.space)
	if least == 0 {
		items = maybe(items)
	}
	return seq(text(brackets[:1]), items, text(brackets[1:]))
}
