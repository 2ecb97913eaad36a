package grammar

// syntax holds the grammar rules of JSON. Runs of whitespace and digits are bounded, because a model might otherwise
// never end them.
type syntax struct {
	space, comma, character, value *rule
	types                          map[string]*rule
}

func newSyntax() syntax {
	s := syntax{
		space:     optional(either(literal(" "), seq(literal("\n"), repeat(oneOf(" \t"), 0, 20)))),
		character: character(), value: either(),
	}
	s.comma = seq(literal(","), s.space)
	digit := byteRange('0', '9')
	integer := seq(optional(literal("-")), either(literal("0"), seq(byteRange('1', '9'), repeat(digit, 0, 15))))
	s.types = map[string]*rule{"integer": integer, "null": literal("null"),
		"boolean": either(literal("true"), literal("false")),
		"number": seq(integer, optional(literal("."), repeat(digit, 1, 17)),
			optional(oneOf("eE"), optional(oneOf("+-")), repeat(digit, 1, 2)))}
	s.value.parts = []*rule{
		s.types["number"], s.types["null"], s.types["boolean"], s.quoted(0, -1), s.list("[]", s.value, 0, -1),
		s.dictionary(s.value),
	}
	return s
}

// character matches one character of a JSON string: valid UTF-8 or an escape sequence.
func character() *rule {
	more, hex := byteRange(0x80, 0xbf), either(byteRange('0', '9'), byteRange('a', 'f'), byteRange('A', 'F'))
	return either(byteRange(' ', '!'), byteRange('#', '['), byteRange(']', '~'),
		seq(literal(`\`), either(oneOf(`"\/bfnrt`), seq(literal("u"), hex, hex, hex, hex))),
		seq(byteRange(0xc2, 0xdf), more),
		seq(either(seq(literal("\xe0"), byteRange(0xa0, 0xbf)),
			seq(either(byteRange(0xe1, 0xec), byteRange(0xee, 0xef)), more), seq(literal("\xed"),
				byteRange(0x80, 0x9f))), more),
		seq(either(seq(literal("\xf0"), byteRange(0x90, 0xbf)), seq(byteRange(0xf1, 0xf3), more),
			seq(literal("\xf4"), byteRange(0x80, 0x8f))), more, more))
}

func (s syntax) quoted(minCount, maxCount int) *rule {
	return seq(literal(`"`), repeat(s.character, minCount, maxCount), literal(`"`))
}

func (s syntax) member(name, value *rule) *rule {
	return seq(name, literal(":"), optional(literal(" ")), value)
}

func (s syntax) dictionary(value *rule) *rule {
	return s.list("{}", s.member(s.quoted(0, -1), value), 0, -1)
}

func (s syntax) list(brackets string, item *rule, minCount, maxCount int) *rule {
	if maxCount == 0 {
		return literal(brackets)
	}
	items := seq(s.space, item, repeat(seq(s.comma, item), max(minCount-1, 0), maxCount-1), s.space)
	if minCount == 0 {
		items = optional(items)
	}
	return seq(literal(brackets[:1]), items, literal(brackets[1:]))
}
