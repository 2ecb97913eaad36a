package lines

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"idlemesh/gpu/textfile"
)

func TestEach(t *testing.T) {
	for text, want := range map[string]string{
		"":                               "",
		"a\nb":                           "a|b|",
		"a\rb\r":                         "a|b|",
		"\ufeffa\r\n\ufeffb\r\n\x1a":     "a|b|",
		" \t\n a \n\u00a0\n\n":           " a |",
		"\xff\xfea\x00\r\x00\xe9\x00":    "a|é|",
		"\xfe\xff\xd8\x3d\xde\x00\x00\n": "😀|",
		"1234567\r\n":                    "1234567|",
		"a\r\n12345678\n":                "a|line 2 has 8 bytes or more; shorten it",
		"1234567890":                     "line 1 has 8 bytes or more; shorten it",
		"a\r\n\r\ncaf\xe9":               "a|line 3: " + textfile.ErrEncoding.Error(),
		"a\nb\x00":                       "a|line 2: " + textfile.ErrBinary.Error(),
		"\xff\xfea\x00b":                 "line 1: " + textfile.ErrEncoding.Error(),
	} {
		for _, r := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			got := ""
			if err := Each(r, 8, func(line string) error { got += line + "|"; return nil }); err != nil {
				got += err.Error()
			}
			if got != want {
				t.Errorf("%q: %q, want %q", text, got, want)
			}
		}
	}
}

func TestPlain(t *testing.T) {
	for _, text := range []string{
		"a\n\nb\n", "\ufeffa\r\n\r\nb\r\n", "a\r\rb\r", "\xff\xfea\x00\n\x00\n\x00b\x00\n\x00",
	} {
		if got := string(Plain([]byte(text))); got != "a\n\nb\n" {
			t.Errorf("%q: %q", text, got)
		}
	}
}
