package gateway

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The test covers the provider too, which is built in the same way.
// The compiler already keeps the services from importing this package, because that would be a cycle.
func TestServicesKeepTheirLocks(t *testing.T) {
	var paths []string
	for _, pattern := range []string{"*.go", "internal/*/*.go", "../provider/*.go", "../provider/internal/*/*.go"} {
		found, err := filepath.Glob(pattern)
		if len(found) == 0 {
			t.Fatalf("no source matches %s: %v", pattern, err)
		}
		paths = append(paths, found...)
	}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Name.IsExported() && strings.Contains(strings.ToLower(n.Name.Name), "lock") {
					t.Errorf("%s: %s lets another package depend on a lock", path, n.Name)
				}
			case *ast.StructType:
				for _, f := range n.Fields.List {
					exported := len(f.Names) == 0 || slices.ContainsFunc(f.Names, (*ast.Ident).IsExported)
					if exported && strings.Contains(types.ExprString(f.Type), "sync.") {
						t.Errorf("%s exports a %s", path, types.ExprString(f.Type))
					}
				}
			}
		}
	}
}
