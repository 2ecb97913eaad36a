package catalogue

import (
	"slices"
	"strings"
	"testing"

	"idlemesh/mesh/identity"
)

func TestNamesOfHubsAndOllamaAreStored(t *testing.T) {
	key, _ := identity.New()
	c := Catalogue{Home: t.TempDir(), Key: key}
	names := []string{"Qwen/Qwen3-0.6B", strings.Repeat("X", 100), "llama3.2:1b", "qwen/qwen3-0.6b"}
	for _, name := range names {
		if err := c.Put(Entry{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	entries, err := c.List()
	if !slices.EqualFunc(entries, names, func(e Entry, name string) bool { return e.Name == name }) {
		t.Errorf("got %v, %v", entries, err)
	}
	for _, name := range []string{"../a", "a/../b", "a//b", "a/", "a b", "a=b", "a+b", `a\b`} {
		if CheckName(name) == nil {
			t.Errorf("%q is accepted", name)
		}
	}
}
