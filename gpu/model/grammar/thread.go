package grammar

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// A frame is the position within one value, or within one step of the output.
type frame struct {
	below *stack
	kind  frameKind
	shape *shape
	term  *term // what may remain of a string or a text
	// The value field is the schema of the value that begins next. In an array with unique items, it excludes the
	// scalars so far.
	value *node
	// The text field holds the bytes of an unfinished character, a number so far, the rest of a word such as null, or
	// the last item of an array with unique items.
	text    string
	seen    string // quoted names of an object's properties, or an array's unique items, each before a newline
	count   int    // characters, items or properties so far; the index of a step
	spaces  int    // state of the current run of whitespace
	records bool   // whether the frame needs the text of the value above it
	start   int    // offset of that text in the thread's recording
}

type frameKind uint8

const (
	inText frameKind = iota
	afterStep
	beforeValue
	inWord
	inNumber
	inString
	afterBracket
	afterElement
	afterComma
	afterKey
	afterColon
)

// A stack is a frame that is unique within the machine's cache.
type stack struct {
	frame
	id        int
	recording bool // whether this frame or one below records
}

// A thread is one way to read the text so far. It has no stack once the output is complete.
type thread struct {
	top      *stack
	recorded string
}

// notRecorded replaces the recording of a thread that will not be followed to the end of its string.
const notRecorded = "\xff"

func (t thread) id() int {
	if t.top == nil {
		return 0
	}
	return t.top.id
}

func compareThreads(a, b thread) int {
	return cmp.Or(a.id()-b.id(), strings.Compare(a.recorded, b.recorded))
}

func (m *machine) push(f frame) *stack {
	m.spend(8 + len(f.seen)/32)
	s := m.stacks[f]
	if s == nil {
		s = &stack{f, m.newID(), f.records || f.below != nil && f.below.recording}
		m.stacks[f], m.cached = s, m.cached+256+len(f.seen)+len(f.text)
	}
	return s
}

// A transition collects the threads that follow a byte.
type transition struct {
	*machine
	threads  []thread
	recorded string // of the current thread, including the byte
}

func (t *transition) keep(f frame) {
	next := thread{top: t.push(f)}
	if next.top.recording {
		next.recorded = t.recorded
	}
	t.threads = append(t.threads, next)
}

func (t *transition) advance(from thread, b byte) {
	t.spend(2 + len(from.recorded)/64)
	if from.top == nil {
		return
	}
	if t.recorded = from.recorded; t.recorded != notRecorded {
		t.recorded += string([]byte{b})
	}
	switch f := from.top.frame; f.kind {
	case inText, inString:
		t.character(f, b)
	case beforeValue:
		t.beginValue(f.value, f.below, b)
	case inWord:
		t.word(f, b)
	case inNumber:
		t.digit(f, b)
	default:
		t.punctuation(f, b)
	}
}

func (t *transition) beginSteps(indexes []int, begun map[int]bool) {
	t.enter()
	defer t.leave()
	for _, i := range indexes {
		if begun[i] {
			continue
		}
		begun[i] = true
		if i == End {
			t.threads = append(t.threads, thread{})
		} else if step := t.steps[i]; step.text == nil {
			t.keep(frame{kind: beforeValue, value: step.value, below: t.push(frame{kind: afterStep, count: i})})
		} else {
			t.continueText(frame{kind: inText, term: step.text, count: i, shape: t.always.shapes[stringType]}, begun)
		}
	}
}

func (t *transition) continueText(f frame, begun map[int]bool) {
	if slices.ContainsFunc(t.edgesOf(f.term), func(e edge) bool { return t.hasLength(e.to, 0, unbounded) }) {
		t.keep(f)
	}
	if f.term.nullable {
		t.beginSteps(t.steps[f.count].next, begun)
	}
}

// typeOf returns the type of the value that begins with b.
func typeOf(b byte) (jsonType, bool) {
	if b >= '0' && b <= '9' {
		b = '-'
	}
	i := strings.IndexByte(`ntf-"[{`, b)
	return jsonType(i), i >= 0
}

func (t *transition) beginValue(n *node, below *stack, b byte) {
	typ, ok := typeOf(b)
	if !ok {
		return
	}
	shapes := t.shapes(n)
	t.spend(len(shapes))
	onlyIntended := !t.open && slices.ContainsFunc(shapes, func(s *shape) bool { return !s.implied && t.hasValue(s) })
	for _, s := range shapes {
		if s.typ != typ || s.implied && onlyIntended || !t.hasValue(s) {
			continue
		}
		switch typ {
		case numberType:
			t.digit(frame{kind: inNumber, shape: s, below: below}, b)
		case stringType:
			t.keep(frame{kind: inString, shape: s, term: s.text, below: below})
		case arrayType, objectType:
			t.keep(frame{kind: afterBracket, shape: s, value: t.always, below: below})
		default:
			t.word(frame{kind: inWord, text: [...]string{"null", "true", "false"}[typ], below: below}, b)
		}
	}
}

func (t *transition) word(f frame, b byte) {
	if f.text[0] != b {
		return
	}
	if f.text = f.text[1:]; f.text == "" {
		t.endValue(f.below)
	} else {
		t.keep(f)
	}
}

// digit continues a number. Only the next byte shows whether a number has ended, so both cases are followed.
func (t *transition) digit(f frame, b byte) {
	if b > '0' && b <= '9' && f.shape.unconstrained() { // Such numbers then share their states.
		b = '1'
	}
	f.text += string([]byte{b})
	viable, complete := t.number(f.shape.numbers, f.text)
	if viable {
		t.keep(f)
	}
	if complete {
		t.endValue(f.below)
	}
}

func (t *transition) character(f frame, b byte) {
	if f.kind == inString && f.text == "" && b == '"' {
		if f.term.nullable && f.count >= f.shape.min {
			t.endValue(f.below)
		}
		return
	}
	f.text += string([]byte{b})
	ranges, complete := characters(f.text, f.kind == inString)
	lo, hi := f.shape.min-f.count-1, less(f.shape.max, f.count+1)
	edges := t.edgesOf(f.term)
	t.spend(len(edges) / 16)
	i := slices.IndexFunc(edges, func(e edge) bool {
		return slices.ContainsFunc(ranges, func(r [2]rune) bool { return max(r[0], e.lo) <= min(r[1], e.hi) }) &&
			t.hasLength(e.to, lo, hi)
	})
	switch {
	case i < 0:
	case !complete:
		t.keep(f)
	case f.kind == inText:
		f.text, f.term = "", edges[i].to
		t.continueText(f, map[int]bool{})
	default:
		f.text = ""
		f.term = edges[i].to
		if f.count < f.shape.min || f.shape.max < unbounded {
			f.count++
		}
		t.keep(f)
	}
}

// characters returns the ranges of the characters whose encoding begins with prefix, and whether that is a whole one.
func characters(prefix string, inJSON bool) (ranges [][2]rune, complete bool) {
	switch c, size := utf8.DecodeRuneInString(prefix); {
	case inJSON && c < ' ':
		return nil, false
	case inJSON && prefix == `\`:
		return [][2]rune{{0, 0x1f}, {'"', '"'}, {'\\', '\\'}, {0x7f, utf8.MaxRune}}, false
	case inJSON && strings.HasPrefix(prefix, `\u`):
		return escaped(prefix)
	case inJSON && c == '\\':
		if i := strings.IndexByte(`"\/bfnrt`, prefix[1]); i >= 0 {
			c = rune("\"\\/\b\f\n\r\t"[i])
			return [][2]rune{{c, c}}, true
		}
	case !utf8.FullRuneInString(prefix):
		// The second byte of some sequences has a narrower range than the other continuation bytes.
		lo, hi := rune(utf8.MaxRune), rune(0)
		for _, rest := range []string{
			"\x80\x80\x80", "\x90\x80\x80", "\xa0\x80", "\x8f\xbf\xbf", "\x9f\xbf", "\xbf\xbf\xbf",
		} {
			if c, size := utf8.DecodeRuneInString(prefix + rest); size > 1 {
				lo, hi = min(lo, c), max(hi, c)
			}
		}
		return [][2]rune{{lo, hi}}, false
	case c != utf8.RuneError || size > 1:
		return [][2]rune{{c, c}}, true
	}
	return nil, false
}

// escaped is like characters for a prefix that begins with \u. That escape is not allowed for printable ASCII, nor
// for a surrogate that is not part of a pair.
func escaped(prefix string) (ranges [][2]rune, complete bool) {
	least, most := prefix+`\u0000\u0000`[len(prefix):], prefix+`\uffff\uffff`[len(prefix):]
	var units [4]rune
	for i, digits := range []string{least[2:6], most[2:6], least[8:], most[8:]} {
		n, err := strconv.ParseUint(digits, 16, 16)
		units[i] = rune(n)
		if err != nil || least[6:8] != `\u` {
			return nil, false
		}
	}
	lo, hi := units[0], units[1]
	ranges = [][2]rune{{lo, min(hi, 0x1f)}, {max(lo, 0x7f), min(hi, 0xd7ff)}, {max(lo, 0xe000), hi}}
	if hi < 0xd800 || lo > 0xdbff {
		return ranges, len(prefix) == 6
	} else if units[3] < 0xdc00 || units[2] > 0xdfff {
		return nil, false
	}
	return append(ranges, [2]rune{
		utf16.DecodeRune(max(lo, 0xd800), max(units[2], 0xdc00)),
		utf16.DecodeRune(min(hi, 0xdbff), min(units[3], 0xdfff)),
	}), len(prefix) == 12
}
