package sandboxtest

import (
	"maps"
	"os"
	"testing"
	"testing/fstest"
)

func TestHashFollowsEverySourceOfAGuest(t *testing.T) {
	original := fstest.MapFS{
		"go.mod":       {Data: []byte("module guest\ngo 1.27\n")},
		"main.go":      {Data: []byte("package main\nimport _ \"guest/lib\"\nfunc main() {}\n")},
		"lib/lib.go":   {Data: []byte("package lib\nimport _ \"embed\"\n//go:embed text.txt\nvar Text string\n")},
		"lib/text.txt": {Data: []byte("one")},
	}
	hash := func(files fstest.MapFS, flags ...string) string {
		dir := t.TempDir()
		if err := os.CopyFS(dir, files); err != nil {
			t.Fatal(err)
		}
		sum, err := guest{dir: dir, pkg: ".", flags: flags}.hashSources()
		if err != nil {
			t.Fatal(err)
		}
		return sum
	}
	before := hash(original)
	for _, tc := range []struct {
		file, text string
		matters    bool
	}{
		{"main.go", "package main\nimport _ \"guest/lib\"\nfunc main() { println() }\n", true},
		{"lib/text.txt", "two", true},
		{"lib/new_wasip1.go", "package lib\n", true},
		{"go.mod", "module guest\ngo 1.25\n", true},
		{"lib/new_linux.go", "package lib\n", false},
		{"lib/lib_test.go", "package lib\n", false},
	} {
		files := maps.Clone(original)
		files[tc.file] = &fstest.MapFile{Data: []byte(tc.text)}
		if changed := hash(files) != before; changed != tc.matters {
			t.Errorf("writing %s changed the hash: %v, want %v", tc.file, changed, tc.matters)
		}
	}
	if hash(original, "-buildmode=c-shared") == before {
		t.Error("the hash ignores the flags")
	}
}
