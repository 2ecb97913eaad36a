package check_test

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"idlemesh/ledger/record"
)

// fieldsOf returns the names of a struct's exported fields. It descends into the field that is named, and into embedded
// ones.
func fieldsOf(t reflect.Type, nested string) (names []string) {
	for f := range t.Fields() {
		inner := f.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		switch {
		case f.Anonymous:
			names = append(names, fieldsOf(inner, nested)...)
		case f.Name == nested:
			for _, name := range fieldsOf(inner, "") {
				names = append(names, nested+"."+name)
			}
		case f.IsExported():
			names = append(names, f.Name)
		}
	}
	return names
}

// Whoever adds a field that a provider controls must decide how it is verified.
func TestEveryClaimIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/internals/claims.md")
	if err != nil {
		t.Fatal(err)
	}
	for heading, fields := range map[string][]string{
		"Receipt":  fieldsOf(reflect.TypeFor[record.Receipt](), "Usage"),
		"Manifest": fieldsOf(reflect.TypeFor[record.Manifest](), "Trace"),
		"Advert":   fieldsOf(reflect.TypeFor[record.Advert](), "Device"),
	} {
		_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		var listed string
		for line := range strings.Lines(section) {
			firstCell, _, _ := strings.Cut(strings.TrimPrefix(line, "|"), "|")
			listed += firstCell
		}
		for _, name := range fields {
			if !strings.Contains(listed, "`"+name+"`") {
				t.Errorf("claims.md has no row for the field %s of %s", name, heading)
			}
		}
	}
}
