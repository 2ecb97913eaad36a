package main

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	markdownCode    = regexp.MustCompile("(?ms)^```.*?^```")
	markdownLink    = regexp.MustCompile(`\]\(([\w./-]*)(?:#([\w-]+))?\)`)
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)`)
	notInAnchor     = regexp.MustCompile(`[^\w -]`)
)

// readManual returns the Markdown pages without their code blocks, by their path in the repository.
func readManual(t *testing.T) map[string]string {
	t.Helper()
	root, pages := os.DirFS(repoRoot), map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "wasm-examples/*.md"} {
		names, err := fs.Glob(root, pattern)
		if len(names) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, name := range names {
			text, err := fs.ReadFile(root, name)
			if err != nil {
				t.Fatal(err)
			}
			pages[name] = markdownCode.ReplaceAllString(string(text), "")
		}
	}
	return pages
}

func hasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(markdownHeading.FindAllStringSubmatch(page, -1), func(heading []string) bool {
		return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(heading[1]), ""), " ", "-") == anchor
	})
}

func TestManualHasNoBrokenLinks(t *testing.T) {
	pages := readManual(t)
	for name, text := range pages {
		for _, link := range markdownLink.FindAllStringSubmatch(text, -1) {
			target, anchor := name, link[2]
			if link[1] != "" {
				target = path.Join(path.Dir(name), link[1])
			}
			if _, err := os.Stat(path.Join(repoRoot, target)); err != nil {
				t.Errorf("%s: %v", name, err)
			} else if anchor != "" && !hasAnchor(pages[target], anchor) {
				t.Errorf("%s: %s has no heading #%s", name, target, anchor)
			}
		}
	}
}

func TestManualIndexListsEveryPage(t *testing.T) {
	pages := readManual(t)
	for name := range pages {
		page, inManual := strings.CutPrefix(name, "docs/")
		if inManual && page != "README.md" && !strings.Contains(pages["docs/README.md"], "]("+page+")") {
			t.Errorf("docs/README.md does not link to %s", page)
		}
	}
}

func TestManualQuotesRealErrors(t *testing.T) {
	table, _, _ := strings.Cut(readManual(t)["docs/troubleshooting.md"], "## Other symptoms")
	var missing []string
	for _, cell := range regexp.MustCompile(`(?m)^\|[^|]*`).FindAllString(table, -1) {
		for _, quoted := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(cell, -1) {
			missing = append(missing, strings.Split(quoted[1], " … ")...)
		}
	}
	if len(missing) == 0 {
		t.Fatal("docs/troubleshooting.md quotes no error")
	}
	root := os.DirFS(repoRoot)
	for _, dir := range []string{"cli", "ledger", "mesh", "sandbox"} {
		err := fs.WalkDir(root, dir, func(name string, _ fs.DirEntry, err error) error {
			if err != nil || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
				return err
			}
			source, err := fs.ReadFile(root, name)
			missing = slices.DeleteFunc(missing, func(text string) bool { return bytes.Contains(source, []byte(text)) })
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if len(missing) > 0 {
		t.Errorf("docs/troubleshooting.md quotes %q, which the source does not contain", missing)
	}
}
