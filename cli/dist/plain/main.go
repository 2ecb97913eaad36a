// Plain enforces two rules of CONTRIBUTING.md on the Go files below the given directories, or below the current one:
//
//	go run cli/dist/plain/main.go [DIRECTORY…]
//
// The statement in the header of an if or a switch must assign something that the condition reads, and a line must
// fit in 120 columns. Generated files are exempt. The exit status is 1 after a finding, and 2 after an error.
package main

import (
	"bytes"
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// maxColumns limits the runes in a line. A tab counts as one.
const maxColumns = 120

// A finding is a line that breaks a rule.
type finding struct {
	line    int
	message string
}

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run checks the directories and returns the exit status.
func run(dirs []string, stdout, stderr io.Writer) int {
	if len(dirs) == 0 {
		dirs = []string{"."}
	}
	status := 0
	visit := func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || filepath.Ext(path) != ".go" {
			return err
		}
		src, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		findings, err := check(path, src)
		for _, f := range findings {
			fmt.Fprintf(stdout, "%s:%d: %s\n", path, f.line, f.message)
			status = 1
		}
		return err
	}
	for _, dir := range dirs {
		if err := filepath.WalkDir(dir, visit); err != nil {
			fmt.Fprintln(stderr, "plain:", err)
			return 2
		}
	}
	return status
}

// check returns the findings in one file, ordered by line.
func check(path string, src []byte) ([]finding, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, path, src, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil || ast.IsGenerated(file) {
		return nil, err
	}
	findings := append(unrelatedHeaders(fset, file), longLines(fset, file, src)...)
	slices.SortStableFunc(findings, func(a, b finding) int { return cmp.Compare(a.line, b.line) })
	return findings, nil
}

// unrelatedHeaders finds the if and switch statements whose condition reads nothing that their header assigns.
func unrelatedHeaders(fset *token.FileSet, file *ast.File) []finding {
	var findings []finding
	for node := range ast.Preorder(file) {
		statement, conditions := header(node)
		if statement == nil {
			continue
		}
		isRead := func(target ast.Expr) bool { return reads(conditions, target) }
		if !slices.ContainsFunc(targets(statement), isRead) {
			line := fset.Position(statement.Pos()).Line
			findings = append(findings, finding{line, "unrelated to the condition; give it its own line"})
		}
	}
	return findings
}

// header returns the statement in the header of an if or a switch, and the code that chooses the branch.
func header(node ast.Node) (statement ast.Stmt, conditions []ast.Node) {
	switch node := node.(type) {
	case *ast.IfStmt:
		return node.Init, []ast.Node{node.Cond}
	case *ast.TypeSwitchStmt:
		if assign, ok := node.Assign.(*ast.AssignStmt); ok {
			return node.Init, []ast.Node{assign.Rhs[0]}
		}
		return node.Init, []ast.Node{node.Assign}
	case *ast.SwitchStmt:
		if node.Tag != nil {
			conditions = append(conditions, node.Tag)
		}
		for _, clause := range node.Body.List {
			for _, value := range clause.(*ast.CaseClause).List {
				conditions = append(conditions, value)
			}
		}
		return node.Init, conditions
	}
	return nil, nil
}

// targets returns what a statement assigns to. A call, a send and a receive have no targets.
func targets(statement ast.Stmt) []ast.Expr {
	switch statement := statement.(type) {
	case *ast.AssignStmt:
		return statement.Lhs
	case *ast.IncDecStmt:
		return []ast.Expr{statement.X}
	}
	return nil
}

// reads reports whether one of the conditions mentions the target. For an element or a pointer's value, a mention of
// the container or the pointer is enough.
func reads(conditions []ast.Node, target ast.Expr) bool {
	switch target := ast.Unparen(target).(type) {
	case *ast.IndexExpr:
		return reads(conditions, target.X)
	case *ast.StarExpr:
		return reads(conditions, target.X)
	}
	name := types.ExprString(ast.Unparen(target))
	found := false
	var visit func(ast.Node) bool
	visit = func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.Ident:
			found = found || node.Name == name
		case *ast.SelectorExpr:
			found = found || types.ExprString(node) == name
			ast.Inspect(node.X, visit) // The field in x.err is not the variable err.
			return false
		}
		return true
	}
	for _, condition := range conditions {
		ast.Inspect(condition, visit)
	}
	return found
}

// longLines finds the lines that are too long, except those that cannot be wrapped: directives, and the lines of
// raw strings that span several.
func longLines(fset *token.FileSet, file *ast.File, src []byte) []finding {
	exempt := map[int]bool{}
	for node := range ast.Preorder(file) {
		literal, ok := node.(*ast.BasicLit)
		if !ok || !strings.Contains(literal.Value, "\n") {
			continue
		}
		first := fset.Position(literal.Pos()).Line
		for i := range strings.Count(literal.Value, "\n") + 1 {
			exempt[first+i] = true
		}
	}
	var findings []finding
	for i, text := range bytes.Split(src, []byte("\n")) {
		columns := utf8.RuneCount(text)
		isDirective := bytes.HasPrefix(bytes.TrimSpace(text), []byte("//go:"))
		if columns > maxColumns && !isDirective && !exempt[i+1] {
			findings = append(findings, finding{i + 1, fmt.Sprintf("%d columns; the limit is %d", columns, maxColumns)})
		}
	}
	return findings
}
