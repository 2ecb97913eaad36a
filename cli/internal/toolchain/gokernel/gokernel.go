// Package gokernel translates the Go functions that are marked //idlemesh:kernel into own kernels.
//
// The Go compiler's Wasm needs the runtime, so this package works from the source. It inlines every call, which makes
// most pointers and all function values known at translation, and keeps variables out of memory. A kernel has the
// results that Go gives on a machine without fused multiply-add. Whatever cannot have them is refused with its line.
//
// The translator walks the syntax once, in statement.go and expression.go, and emits Wasm as it goes. A value is an
// operand, which is in memory or consists of terms, one for each of its numbers. If the walk finds that a variable
// needs memory after all, it starts again with a hint. docs/reference/go-kernels.md has the rules for authors.
//
// The functions are safe for concurrent use.
//
// # Terms
//
//   - An own kernel is a function that a module brings, and that a device runs once for each of many items.
//   - A leaf is one of the scalars into which a type is flattened, such as the pointer or the length of a slice.
//   - A term is the code of one leaf that has not been emitted yet, so that it can still be folded or dropped.
//   - An operand is a Go value or variable during translation: a term for each leaf, or an address in memory.
//   - A large type has too many leaves for Wasm locals, so its values are always in memory.
//   - A window is a fixed range of the kernel's addresses, such as its stack, its constants or its inputs.
//   - A region is what is known about a pointer's target: its window, its scope, and whether it is read-only.
//   - An item's row is the memory in which the item stores its results.
//   - To hoist is to emit the calls within an expression before the rest of it.
//   - To refuse is to fail the translation with a compile error. To fault is to end an item at run time, as a panic
//     does.
//   - A hint is what one attempt at a translation has learnt for the next.
//   - The prelude is the package of those operators that are themselves written in Go.
package gokernel

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/gpu/device/custom"
)

const marker = "//idlemesh:kernel"

// spacedMarker is a common mistake, which Go takes for an ordinary comment.
const spacedMarker = "// idlemesh:kernel"

// A Kernel is a translated function.
type Kernel struct {
	// Name is the name of the function's symbol, without the prefix "main.".
	Name string
	// Code is a module that custom.Check accepts.
	Code []byte
}

// Translate returns the kernels of a program. The listing is the output of the go command with ListArguments, for
// wasip1. The overlay maps the paths that the build has replaced to their files. If the compiled module is not nil,
// Translate skips the kernels that the linker has dropped from it, so a library's unused ones cost nothing.
func Translate(listing []byte, overlay map[string]string, module []byte) ([]Kernel, error) {
	p, err := newProgram(listing, overlay)
	if err != nil {
		return nil, err
	}
	var kernels []Kernel
	var failures []error
	for _, listed := range p.packages {
		if listed.Standard || !p.mentionsMarker(listed) {
			continue
		}
		pkg, err := p.load(listed.ImportPath)
		if err != nil {
			return nil, err
		}
		marked, err := p.markedFunctions(pkg)
		failures = append(failures, err)
		for _, decl := range marked {
			name := symbolPrefix(listed) + decl.Name.Name
			if !isLinked(module, listed, decl.Name.Name) {
				continue
			}
			code, err := p.translate(pkg, decl, name)
			kernels = append(kernels, Kernel{name, code})
			failures = append(failures, err)
		}
	}
	if err := errors.Join(failures...); err != nil {
		return nil, err
	}
	if err := p.checkExposures(); err != nil {
		return nil, err
	}
	return kernels, nil
}

// isLinked reports whether the linker may have kept a function in the compiled module. It searches the module's bytes
// for the function's name, which the Go symbol table contains. A longer name with the same prefix gives a false
// positive, which only costs an unneeded kernel.
func isLinked(module []byte, listed *listedPackage, function string) bool {
	return module == nil || bytes.Contains(module, []byte(cmp.Or(symbolPrefix(listed), "main.")+function))
}

// markedFunctions returns the kernels of a package, and an error for each marker that belongs to none.
func (p *program) markedFunctions(pkg *source) (marked []*ast.FuncDecl, err error) {
	for _, file := range pkg.files {
		functions := map[*ast.CommentGroup]*ast.FuncDecl{}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				functions[f.Doc] = f
			}
		}
		for _, group := range file.Comments {
			i, spaced := indexOfComment(group, marker), indexOfComment(group, spacedMarker)
			f := functions[group]
			switch {
			case i < 0 && spaced >= 0:
				err = errors.Join(err, fmt.Errorf("%s: this comment marks no kernel, because it has a space; write %s",
					p.line(group.List[spaced].Pos()), marker))
			case i >= 0 && f == nil:
				err = errors.Join(err, fmt.Errorf("%s: %s must stand directly above a function; move it there",
					p.line(group.List[i].Pos()), marker))
			case i >= 0 && (f.Recv != nil || f.Type.TypeParams != nil):
				err = errors.Join(err, fmt.Errorf("%s: a kernel is neither a method nor generic; call this function "+
					"from a plain one, and mark that", p.line(f.Pos())))
			case i >= 0:
				marked = append(marked, f)
			}
		}
	}
	return marked, err
}

func indexOfComment(group *ast.CommentGroup, text string) int {
	return slices.IndexFunc(group.List, func(c *ast.Comment) bool { return strings.TrimSpace(c.Text) == text })
}

// symbolPrefix returns what precedes a function's name in its kernel's name. It escapes the path as the linker does.
func symbolPrefix(listed *listedPackage) string {
	if listed.Name == "main" {
		return ""
	}
	var prefix strings.Builder
	lastSlash := strings.LastIndexByte(listed.ImportPath, '/')
	for i, c := range []byte(listed.ImportPath) {
		if c <= ' ' || c == '.' && i > lastSlash || c == '%' || c == '"' || c >= 0x7f {
			fmt.Fprintf(&prefix, "%%%02x", c)
		} else {
			prefix.WriteByte(c)
		}
	}
	return prefix.String() + "."
}

// translate repeats the translation of a function until the hints hold all that it needs to know in advance.
func (p *program) translate(pkg *source, decl *ast.FuncDecl, name string) ([]byte, error) {
	h := newHints()
	for {
		t := newTranslator(p, h)
		err := t.run(pkg, decl)
		if err == errRestart {
			continue
		}
		if err != nil {
			return nil, err
		}
		code := t.encode(name)
		_, err = custom.Check(code)
		switch {
		case err == nil:
			return code, nil
		case !h.neverUnrolls:
			h.neverUnrolls = true
		default:
			return nil, fmt.Errorf("%s: kernel %s: %w", p.line(decl.Pos()), name, err)
		}
	}
}

// line returns a position in the form "main.go:12".
func (p *program) line(pos token.Pos) string {
	position := p.positions.Position(pos)
	return fmt.Sprintf("%s:%d", filepath.Base(cmp.Or(position.Filename, "?")), position.Line)
}
