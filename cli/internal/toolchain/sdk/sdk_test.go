package sdk

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

func TestLibrariesMatchGoMod(t *testing.T) {
	goMod, err := os.ReadFile("../../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(sums) {
		library, _, _ := strings.Cut(line, " h1:")
		if !strings.Contains(string(goMod), strings.TrimSuffix(library, "/go.mod")) {
			t.Errorf("go.mod does not require %s; copy the current lines from go.sum to libraries.sum", library)
		}
	}
}

func TestEverySupportedPackageIsEmbedded(t *testing.T) {
	tree := Module(Origin())
	for _, root := range []string{"sandbox/guest", "gpu/array", "gpu/kernel", "gpu/model"} {
		err := fs.WalkDir(os.DirFS("../../../../"+root), ".", func(name string, _ fs.DirEntry, err error) error {
			if base := path.Base(name); base == "testdata" || base == "internal" {
				return fs.SkipDir
			}
			if isSupplied(name) && tree[path.Join(root, name)] == nil {
				t.Errorf("no source.go embeds %s/%s", root, name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestEveryImportResolvesUnderAnotherModulePath(t *testing.T) {
	const modulePath = "example.org/copy"
	tree := Module(modulePath)
	supplied := map[string]bool{}
	for name := range tree {
		supplied[path.Join(modulePath, path.Dir(name))] = true
	}
	for name, text := range tree {
		if path.Ext(name) != ".go" {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			isStandard := !strings.Contains(imported, ".") && !strings.HasPrefix(imported, Origin())
			provides := func(m module.Version) bool { return strings.HasPrefix(imported, m.Path) }
			if !isStandard && !supplied[imported] && !slices.ContainsFunc(Libraries(), provides) {
				t.Errorf("%s imports %s, which the SDK lacks", name, imported)
			}
		}
	}
}
