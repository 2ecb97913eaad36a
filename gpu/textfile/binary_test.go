package textfile

import (
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
)

func TestOnlyFilesThatAreNoTextAreBinary(t *testing.T) {
	for data, want := range map[string]bool{
		"%PDF-1.4\n%\xe2\xe3": true, "\x93NUMPY\x01\x00v\x00": true, "\x7fELF\x02\x01\x01\x00\x00\xff": true,
		"a\x00\x00\x00b": false, "a\x01b\x00\x00c": false, "caf\xe9\x00\x00": false, "\xff\xfe\x1f\x04 \x00a": false,
		"a\x00b\x00": false, "\x1b[0m\a": false, "": false,
		strings.Repeat(" ", 256) + "mustard": false, strings.Repeat(" ", 257) + "ustar  \x00": true,
	} {
		if IsBinary([]byte(data)) != want {
			t.Errorf("%q: want %v", data, want)
		}
	}
}

func TestHolesAreFilledButNotUTF16(t *testing.T) {
	for data, want := range map[string]string{"a\x00\x00b\xe9": "a b\xe9", "a\x00b\x00": "a\x00b\x00"} {
		if got := string(FillHoles([]byte(data))); got != want {
			t.Errorf("%q: got %q, want %q", data, got, want)
		}
	}
}

func TestConversionSpoilsNoFile(t *testing.T) {
	western, wide := charmap.Windows1252, unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	for _, c := range []struct {
		encoding   encoding.Encoding
		data, want string // An empty want means no change.
	}{
		{western, "caf\xe9\r\n", "café\r\n"}, {western, "\xff\xfe\xe9\x00", "é"}, {wide, "\x1f\x04 \x00a\x00", "П a"},
		{western, "résumé\r\n", ""}, {wide, "plain text", ""}, {western, "%PDF-1.4\r%\xe2\xe3", ""},
		{western, "\x93NUMPY\x01\x00v\x00", ""}, {western, "\x02\xe9\x03\xf0", ""},
		{wide, "\x93NUMPY\x01\x00v\x00", ""}, {western, "\x00\x00\x80?\x00\x00\x00\x00\x00\x00\x80?", ""},
		{western, "\x00\x00\x80?", ""}, {western, strings.Repeat("\xcd\xcc\xcc=", 5) + "\x00\x00\x80?", ""},
		{western, "caf\xe9\n\x00\x00", "café\n\x00\x00"},
	} {
		if c.want == "" {
			c.want = c.data
		}
		if got, err := Convert([]byte(c.data), c.encoding); string(got) != c.want || err != nil {
			t.Errorf("%q: got %q and %v, want %q", c.data, got, err, c.want)
		}
	}
}
