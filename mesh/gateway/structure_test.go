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

// These limits keep each type small enough to review as a whole.
const (
	maxMethods      = 130
	maxFleetMethods = 80
)

// The test covers the provider too, which is built in the same way.
// The compiler already keeps the services from importing this package, because that would be a cycle.
func TestTypesStaySmallAndKeepTheirLocks(t *testing.T) {
	var paths []string
	for _, pattern := range []string{"*.go", "internal/*/*.go", "../provider/*.go", "../provider/internal/*/*.go"} {
		found, _ := filepath.Glob(pattern)
		paths = append(paths, found...)
	}
	methods := map[string]int{}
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
				if n.Recv != nil {
					methods[file.Name.Name+"."+strings.TrimPrefix(types.ExprString(n.Recv.List[0].Type), "*")]++
				}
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
	if methods["gateway.Gateway"] == 0 || methods["fleet.Service"] == 0 || methods["provider.Provider"] == 0 {
		t.Fatalf("the sources were not found: %v", methods)
	}
	for name, n := range methods {
		limit := maxMethods
		if name == "fleet.Service" {
			limit = maxFleetMethods
		}
		if n > limit {
			t.Errorf("%s has %d methods, want at most %d; move a job of its own into a service", name, n, limit)
		}
	}
}
