package wire_test

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/diff"
)

var update = flag.Bool("update", false, "rewrite testdata/rpcs.golden instead of checking it")

// TestRPCTable pins the name of every RPC and the roles that may call it. The fields of an RPC are unexported, so only
// this package can declare one, and its source has them all.
func TestRPCTable(t *testing.T) {
	const golden = "testdata/rpcs.golden"
	roles := declaredRPCs(t)
	var want []byte
	for _, name := range slices.Sorted(maps.Keys(roles)) {
		want = fmt.Appendf(want, "%-18s%s\n", name+" ", roles[name])
	}
	if *update {
		if err := os.WriteFile(golden, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if d := diff.Diff("committed", got, "declared", want); d != nil {
		t.Errorf("%s is out of date; if the change is intended, run go test ./mesh/wire -run %s -update\n%s",
			golden, t.Name(), d)
	}
}

// declaredRPCs parses the package, and maps the name of each RPC to its roles, separated by spaces.
func declaredRPCs(t *testing.T) map[string]string {
	roles := map[string]string{}
	paths, _ := filepath.Glob("*.go") // Glob fails only for a malformed pattern.
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			rpc, ok := n.(*ast.CompositeLit)
			if !ok || !isRPCType(rpc.Type) {
				continue
			}
			if path != "rpcs.go" || len(rpc.Elts) != 2 {
				t.Fatalf(`%s: declare %s in rpcs.go, as {"name", roles}`, path, types.ExprString(rpc.Type))
			}
			name := strings.Trim(types.ExprString(rpc.Elts[0]), `"`)
			if roles[name] != "" {
				t.Errorf("two RPCs have the name %q", name)
			}
			roles[name] = strings.ReplaceAll(types.ExprString(rpc.Elts[1]), " | ", " ")
		}
	}
	return roles
}

// isRPCType reports whether a literal's type mentions RPC.
func isRPCType(e ast.Expr) bool { return strings.Contains(types.ExprString(e), "RPC[") }
