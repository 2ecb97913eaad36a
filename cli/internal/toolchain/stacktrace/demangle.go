package stacktrace

import (
	"regexp"
	"strconv"
	"strings"
)

// maxSymbol bounds both the bytes of a symbol and the steps that decode it. A trace comes from an untrusted provider,
// and back references can form cycles.
const maxSymbol = 2048

var (
	legacyHash    = regexp.MustCompile(`^h[0-9a-f]{16}$`)
	legacyRune    = regexp.MustCompile(`\$u[0-9a-f]{2,6}\$`)
	legacyEscapes = strings.NewReplacer(
		"..", "::", "$LT$", "<", "$GT$", ">", "$LP$", "(", "$RP$", ")", "$RF$", "&", "$BP$", "*", "$C$", ",", "$SP$", "@")
	basicTypes = map[byte]string{
		'a': "i8", 'b': "bool", 'c': "char", 'd': "f64", 'e': "str", 'f': "f32", 'h': "u8", 'i': "isize", 'j': "usize",
		'l': "i32", 'm': "u32", 'n': "i128", 'o': "u128", 'p': "_", 's': "i16", 't': "u16", 'u': "()", 'x': "i64",
		'y': "u64", 'z': "!",
	}
)

// Demangle returns the path of a Rust symbol in the legacy or the v0 scheme, or the symbol if it cannot decode it.
func Demangle(symbol string) string {
	if len(symbol) > maxSymbol {
		return symbol
	}
	var d demangler
	var name string
	switch {
	case strings.HasPrefix(symbol, "_ZN"):
		d.text = symbol[len("_ZN"):]
		name = d.legacyPath()
	case strings.HasPrefix(symbol, "_R"):
		d.text = symbol[len("_R"):]
		name = d.node(true)
	}
	if d.failed || name == "" {
		return symbol
	}
	return name
}

// A demangler reads a symbol without its prefix. After a failure, its results have no meaning.
type demangler struct {
	text       string
	pos, steps int
	failed     bool
}

func (d *demangler) next() byte {
	d.steps++
	if d.failed || d.pos >= len(d.text) || d.steps > maxSymbol {
		d.failed = true
		return 0
	}
	d.pos++
	return d.text[d.pos-1]
}

func (d *demangler) accept(prefix string) bool {
	found := strings.HasPrefix(d.text[d.pos:], prefix)
	if found {
		d.pos += len(prefix)
	}
	return found
}

// identifier reads a decimal length, an optional separator, and that many bytes.
func (d *demangler) identifier(separator string) string {
	if d.accept("0") {
		return ""
	}
	start := d.pos
	d.pos = len(d.text) - len(strings.TrimLeft(d.text[start:], "0123456789"))
	n, err := strconv.Atoi(d.text[start:d.pos])
	d.accept(separator)
	if err != nil || n > len(d.text)-d.pos {
		d.failed = true
		return ""
	}
	d.pos += n
	d.steps += n
	return d.text[d.pos-n : d.pos]
}

// legacyPath decodes a symbol of the legacy scheme. It requires the final hash, which distinguishes Rust's symbols from
// those of C++.
func (d *demangler) legacyPath() string {
	var parts []string
	for !d.failed {
		part := d.identifier("")
		if legacyHash.MatchString(part) && d.accept("E") {
			break
		}
		if strings.HasPrefix(part, "_$") {
			part = part[1:]
		}
		parts = append(parts, legacyEscapes.Replace(legacyRune.ReplaceAllStringFunc(part, unescapeRune)))
	}
	return strings.Join(parts, "::")
}

func unescapeRune(escape string) string {
	code, _ := strconv.ParseInt(strings.Trim(escape, "$u"), 16, 32) // The pattern ensures a number.
	return string(rune(code))
}

// number reads a base-62 number of the v0 scheme. It saturates beyond any position in a symbol.
func (d *demangler) number() (n int) {
	const digits = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	if d.accept("_") {
		return 0
	}
	for !d.accept("_") {
		digit := strings.IndexByte(digits, d.next())
		if digit < 0 {
			d.failed = true
			return 0
		}
		n = min(n*len(digits)+digit, maxSymbol)
	}
	return n + 1
}

// skipNumber skips an optional disambiguator, whose tag is s, or lifetime, whose tag is L.
func (d *demangler) skipNumber(tag string) {
	if d.accept(tag) {
		d.number()
	}
}

func (d *demangler) list() (items []string) {
	for !d.failed && !d.accept("E") {
		items = append(items, d.node(false))
	}
	return items
}

// node reads a path or a type of the v0 scheme, and omits generic arguments. It fails on function pointers, trait
// objects and Punycode, except in the arguments of the outermost path, which it does not read.
func (d *demangler) node(outermost bool) string {
	switch tag := d.next(); tag {
	case 'C': // crate
		d.skipNumber("s")
		return d.identifier("_")
	case 'N': // nested path
		namespace := d.next()
		parent := d.node(false)
		d.skipNumber("s")
		name := d.identifier("_")
		if namespace == 'C' {
			name = "{{closure}}"
		}
		return strings.TrimSuffix(parent+"::"+name, "::")
	case 'M', 'X': // inherent impl, trait impl
		d.skipNumber("s")
		d.node(false)
		if tag == 'M' {
			return d.node(false)
		}
		fallthrough
	case 'Y': // trait definition
		return "<" + d.node(false) + " as " + d.node(false) + ">"
	case 'I': // generic arguments
		path := d.node(false)
		if !outermost {
			d.list()
		}
		return path
	case 'B': // back reference
		target := min(d.number(), len(d.text))
		resume := d.pos
		d.pos = target
		name := d.node(false)
		d.pos = resume
		return name
	case 'R', 'Q', 'P', 'O':
		d.skipNumber("L")
		return map[byte]string{'R': "&", 'Q': "&mut ", 'P': "*const ", 'O': "*mut "}[tag] + d.node(false)
	case 'S':
		return "[" + d.node(false) + "]"
	case 'A':
		element := d.node(false)
		d.number()
		return "[" + element + "; _]"
	case 'T':
		return "(" + strings.Join(d.list(), ", ") + ")"
	case 'L', 'K': // A lifetime or an integer constant has the syntax of a number.
		d.number()
		return "_"
	default:
		d.failed = d.failed || basicTypes[tag] == ""
		return basicTypes[tag]
	}
}
