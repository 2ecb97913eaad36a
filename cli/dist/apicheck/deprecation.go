package main

import (
	"go/ast"
	"go/types"
	"regexp"
	"strings"

	"golang.org/x/tools/go/packages"
)

// deprecatedNames holds the declarations whose comments have a deprecation notice. Its keys are the names by which
// apidiff refers to them, such as "./gpu/model/llm.(*Model).Forget".
type deprecatedNames map[string]types.Object

var deprecationNotice = regexp.MustCompile(`(?m)^Deprecated\b`)

// withdrawn matches the names that served only software from before the release, and that its manual does not show.
// They count as deprecated, and the changelog lists them.
var withdrawn = regexp.MustCompile(`^\./(mesh/wire\.Refuse(GPUs|Nearby|OwnKernels|Trust)|` +
	`gpu/model/train/finetune\.\(\*Run\)\.(Reader2)?ScratchBytes|` +
	`gpu/model/train/transformer\.\(\*Network\)\.(Scratch|FixedLayout)Bytes)$`)

// collect adds a package's deprecated constants, variables, types, functions and methods.
func (d deprecatedNames) collect(p *packages.Package) {
	dir := "." + strings.TrimPrefix(p.PkgPath, p.Module.Path)
	add := func(comment string, names ...*ast.Ident) {
		for _, name := range names {
			obj := p.TypesInfo.Defs[name]
			key := dir + "." + receiverPrefix(obj) + name.Name
			if deprecationNotice.MatchString(comment) || withdrawn.MatchString(key) {
				d[key] = obj
			}
		}
	}
	for _, file := range p.Syntax {
		for _, decl := range file.Decls {
			switch decl := decl.(type) {
			case *ast.FuncDecl:
				add(decl.Doc.Text(), decl.Name)
			case *ast.GenDecl:
				for _, spec := range decl.Specs {
					switch spec := spec.(type) {
					case *ast.TypeSpec:
						add(decl.Doc.Text()+spec.Doc.Text(), spec.Name)
					case *ast.ValueSpec:
						add(decl.Doc.Text()+spec.Doc.Text(), spec.Names...)
					}
				}
			}
		}
	}
}

// receiverPrefix returns "T." or "(*T)." for a method, and "" for any other object.
func receiverPrefix(obj types.Object) string {
	f, ok := obj.(*types.Func)
	if !ok || f.Signature().Recv() == nil {
		return ""
	}
	receiver := types.TypeString(f.Signature().Recv().Type(), types.RelativeTo(obj.Pkg()))
	if strings.HasPrefix(receiver, "*") {
		return "(" + receiver + ")."
	}
	return receiver + "."
}

// has reports whether an object is deprecated.
func (d deprecatedNames) has(obj types.Object) bool {
	for _, other := range d {
		if other == obj {
			return true
		}
	}
	return false
}

// explains reports whether a message of apidiff is about a deprecated name.
func (d deprecatedNames) explains(message string) bool {
	name, _, _ := strings.Cut(message, ": ")
	name, _, _ = strings.Cut(name, ", method set of ")
	return d[name] != nil
}
