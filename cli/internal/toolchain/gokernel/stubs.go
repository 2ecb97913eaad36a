package gokernel

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// stub makes the rest of a function's body dead code, which the compiler still checks.
const stub = `panic("a kernel that only Map names runs only on the device");`

// Stubs returns new contents for some Go files of a directory, by their paths. In those, each kernel that the package
// only passes to Map starts with a panic. The module then lacks its code, and so stays the same when that is edited.
// No line moves.
func Stubs(dir string) map[string][]byte {
	positions := token.NewFileSet()
	sources, files, otherUses := map[string][]byte{}, map[string]*ast.File{}, map[string]int{}
	entries, _ := os.ReadDir(dir) // The build reports every error of this function.
	for _, e := range entries {
		if filepath.Ext(e.Name()) != ".go" || strings.HasSuffix(e.Name(), "_test.go") {
			continue
		}
		path := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(path)
		if err != nil {
			return nil
		}
		file, err := parser.ParseFile(positions, path, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil
		}
		sources[path], files[path] = text, file
		countOtherUses(file, otherUses)
	}
	changed := map[string][]byte{}
	for path, file := range files {
		for _, decl := range slices.Backward(file.Decls) {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Doc == nil || f.Body == nil || indexOfComment(f.Doc, marker) < 0 {
				continue
			}
			if otherUses[f.Name.Name] == 1 && otherUses["panic"] == 0 { // The declaration counts too.
				offset := positions.File(f.Pos()).Offset(f.Body.Lbrace) + 1
				sources[path] = slices.Insert(sources[path], offset, []byte(stub)...)
				changed[path] = sources[path]
			}
		}
	}
	return changed
}

// countOtherUses counts each name of a file, except as the kernel of a Map or as the function of a call to panic.
func countOtherUses(file *ast.File, uses map[string]int) {
	array := ""
	for _, spec := range file.Imports {
		if path, _ := strconv.Unquote(spec.Path.Value); strings.HasSuffix(path, arrayPackage) {
			array = "array"
			if spec.Name != nil {
				array = spec.Name.Name
			}
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Ident:
			uses[n.Name]++
		case *ast.CallExpr:
			if nameOf(n.Fun) == "panic" {
				uses["panic"]--
			}
			f, ok := n.Fun.(*ast.SelectorExpr)
			if ok && len(n.Args) > 0 && array != "" && nameOf(f.X) == array && (f.Sel.Name == "Map" || f.Sel.Name == "MapAll") {
				uses[nameOf(n.Args[0])]--
			}
		}
		return true
	})
}

// nameOf returns the name that an expression is, or "".
func nameOf(e ast.Expr) string {
	if ident, ok := e.(*ast.Ident); ok {
		return ident.Name
	}
	return ""
}
