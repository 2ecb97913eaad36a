package term

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func filtered(text string, writeSize int) string {
	var out bytes.Buffer
	f := &controlFilter{w: &out}
	for part := range slices.Chunk([]byte(text), writeSize) {
		f.Write(part)
	}
	return out.String()
}

var styles = regexp.MustCompile(`\x1b\[[0-9;:]*m`)

var foreignTexts = map[string]string{
	"größe\t1\r\n":                              "größe\t1\r\n",
	"\x1b[1;31mred\x1b[0m plain":                "\x1b[1;31mred\x1b[0m plain",
	"\x1b[8mhidden":                             "\x1b[8mhidden\x1b[0m",
	"\x1b]52;c;ZWNobyBoaQ==\aclipboard":         "clipboard",
	"\x1b]0;title\x1b\\text":                    "text",
	"\x1b]0;never ended\nnext line":             "\nnext line",
	"\x1b[2J\x1b[H\x1b[?1049h\x1bc\x1b(0screen": "screen",
	"\x1b[>4;2mkeys\x1bP$q\"p\x1b\\":            "keys",
	"a\b\a\x00\x7f\u009b2Jb\x9b":                "a2Jb\ufffd",
}

func TestTerminalGetsOnlyTextAndStyles(t *testing.T) {
	for text, want := range foreignTexts {
		if got := filtered(text, len(text)); got != want {
			t.Errorf("%q gives %q, want %q", text, got, want)
		}
	}
}

func TestPipeGetsTheExactBytes(t *testing.T) {
	var out bytes.Buffer
	for text := range foreignTexts {
		out.Reset()
		Foreign(&out).Write([]byte(text))
		if out.String() != text {
			t.Errorf("%q gives %q", text, &out)
		}
	}
}

func FuzzControlFilter(f *testing.F) {
	for text := range foreignTexts {
		f.Add(text, uint8(0))
	}
	f.Fuzz(func(t *testing.T, text string, writeSize uint8) {
		plain := styles.ReplaceAllString(filtered(text, int(writeSize)+1), "")
		isForbidden := func(r rune) bool { return unicode.IsControl(r) && !strings.ContainsRune("\n\r\t", r) }
		if !utf8.ValidString(plain) || strings.ContainsFunc(plain, isForbidden) {
			t.Errorf("%q gives %q", text, plain)
		}
		if whole := styles.ReplaceAllString(filtered(text, len(text)+1), ""); len(text) < maxSequence && whole != plain {
			t.Errorf("%q gives %q in pieces, and %q whole", text, plain, whole)
		}
	})
}
