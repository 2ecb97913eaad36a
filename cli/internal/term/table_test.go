package term

import (
	"strings"
	"testing"
)

func TestTableWrapsTextButNotWords(t *testing.T) {
	cols := []Column[[2]string]{
		{Head: "id", Cell: func(r [2]string) string { return r[0] }},
		{Head: "text", Cell: func(r [2]string) string { return r[1] }},
	}
	var b strings.Builder
	if err := table(&b, cols, [][2]string{{"abc", "größer als die Breite der Tabelle"}, {"d", ""}}, 23); err != nil {
		t.Fatal(err)
	}
	if want := "ID   TEXT\nabc  größer als die\n     Breite der Tabelle\nd    -\n"; b.String() != want {
		t.Errorf("got\n%swant\n%s", &b, want)
	}
	b.Reset()
	if Table(&b, cols, [][2]string{{"日本語", "wide"}}) != nil || b.String() != "ID      TEXT\n日本語  wide\n" {
		t.Errorf("wide characters are misaligned:\n%s", &b)
	}
	b.Reset()
	word := strings.Repeat("x", 200)
	if Table(&b, cols, [][2]string{{"a", word}}) != nil || !strings.Contains(b.String(), word) {
		t.Errorf("a long word was split:\n%s", &b)
	}
}
