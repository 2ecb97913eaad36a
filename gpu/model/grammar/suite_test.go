package grammar

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

type suiteGroup struct {
	Description string
	Schema      json.RawMessage
	Tests       []struct {
		Description string
		Data        json.RawMessage
		Valid       bool
	}
}

// suiteCounts holds the outcome for the instances of the JSON Schema Test Suite.
type suiteCounts struct{ valid, validByDefault, invalid, refused int }

// TestSuite runs the JSON Schema Test Suite in the directory that IDLEMESH_SCHEMA_SUITE names. With x-open, the
// grammar must accept exactly the valid instances. Without it, it must still reject every invalid one.
func TestSuite(t *testing.T) {
	root := os.Getenv("IDLEMESH_SCHEMA_SUITE")
	if root == "" {
		t.Skip("requires IDLEMESH_SCHEMA_SUITE: run .ci/campaign models")
	}
	files, _ := filepath.Glob(filepath.Join(root, "tests/draft2020-12/*.json"))
	for format := range formats {
		found, _ := filepath.Glob(filepath.Join(root, "tests/draft2020-12/optional/format", format+".json"))
		files = append(files, found...)
	}
	var keywords, formatted suiteCounts
	for _, file := range files {
		// The first file treats formats as annotations, and the second needs other metaschemas.
		if name := filepath.Base(file); name == "format.json" || name == "vocabulary.json" {
			continue
		}
		var groups []suiteGroup
		if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &groups) != nil {
			t.Fatalf("%s cannot be read: %v", file, err)
		}
		for _, g := range groups {
			if filepath.Base(filepath.Dir(file)) == "format" {
				formatted.run(t, g, false)
			} else {
				keywords.run(t, g, true)
			}
		}
	}
	t.Logf("keywords: %+v; formats: %+v", keywords, formatted)
	if keywords.valid < 400 || formatted.invalid < 100 {
		t.Error("too few instances were tested")
	}
}

func (c *suiteCounts) run(t *testing.T, g suiteGroup, exact bool) {
	schema := string(g.Schema)
	opened := `{"x-open":true,"allOf":[` + schema + `]}`
	if rest, ok := strings.CutPrefix(schema, "{"); ok && strings.TrimSpace(rest) != "}" {
		opened = `{"x-open":true,` + rest
	}
	open, err := Compile([]byte(opened))
	if err != nil && strings.Contains(err.Error(), "does not resolve") || err == nil && len(open.Unsupported()) > 0 ||
		err != nil &&
			slices.ContainsFunc(unsupportedKeywords, func(k string) bool { return strings.Contains(schema, k) }) {
		c.refused += len(g.Tests)
		if testing.Verbose() && err == nil {
			t.Logf("refused: %q", open.Unsupported())
		}
		return
	}
	byDefault, _ := Compile(g.Schema)
	for _, test := range g.Tests {
		var text bytes.Buffer
		json.Compact(&text, test.Data)
		accepted, acceptedByDefault := open.After(text.String()).Accepting(), byDefault.After(text.String()).Accepting()
		switch {
		case !test.Valid && (accepted || acceptedByDefault), test.Valid && !accepted && exact:
			t.Errorf("%s: %s: %s should be %t (%v)", g.Description, test.Description, &text, test.Valid, err)
		case !test.Valid:
			c.invalid++
		case acceptedByDefault:
			c.validByDefault++
			fallthrough
		case accepted:
			c.valid++
		}
	}
}
