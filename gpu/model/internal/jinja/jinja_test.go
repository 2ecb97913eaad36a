package jinja

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

func render(source string) (string, error) {
	t, err := Compile(source)
	if err != nil {
		return "", err
	}
	return t.Render(nil, time.Time{})
}

// recorded returns templates with Jinja2's output, which is nil for an error. testdata/record.py writes them.
func recorded(t testing.TB) (cases [][2]*string) {
	text, err := os.ReadFile("testdata/cases.jsonl")
	for line := range strings.Lines(string(text)) {
		cases = append(cases, [2]*string{})
		err = errors.Join(err, json.Unmarshal([]byte(line), &cases[len(cases)-1]))
	}
	if err != nil {
		t.Fatal(err)
	}
	return cases
}

func TestOutputEqualsJinja2(t *testing.T) {
	for _, tc := range recorded(t) {
		if got, err := render(*tc[0]); tc[1] == nil && err == nil {
			t.Errorf("%q gives %q, want an error", *tc[0], got)
		} else if tc[1] != nil && (got != *tc[1] || err != nil) {
			t.Errorf("%q gives\n%q, %v, want\n%q", *tc[0], got, err, *tc[1])
		}
	}
}

func FuzzRender(f *testing.F) {
	for _, tc := range recorded(f) {
		f.Add(*tc[0])
	}
	f.Fuzz(func(t *testing.T, source string) {
		if text, _ := render(source); len(text) > maxString {
			t.Errorf("the output has %d bytes", len(text))
		}
	})
}
