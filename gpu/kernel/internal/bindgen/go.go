package main

import (
	"fmt"
	"reflect"
	"strings"

	"idlemesh/gpu/kernel"
)

var golang = &language{
	ident:    func(name string) string { return name },
	builder:  func(s signature) string { return "op." + s.builder },
	constant: func(e *enum, value string) string { return "op." + e.prefix + value },
	typeOf: func(f field) string {
		if f.length > 0 {
			return fmt.Sprintf("[%d]%s", f.length, f.typ)
		}
		return strings.Replace(f.typ, "Operand", "kernel.Operand", 1)
	},
	member: "k.%s", helper: "%s(%s)", elementType: "kernel.%s", number: "%s.number()", flagNumber: "uint16(%s.number())",
	storeExpr: "c.Params = %s.code.Encode()", initializer: "%s: %s", array: "%s{%s}",
	submitAll: "op.SubmitAll",
}

func kernelPath() string { return reflect.TypeFor[kernel.Command]().PkgPath() }

// goTables generates the Go enums. They are string types, because an integer type would accept untyped constants such
// as flags.
func goTables() *file {
	f := newFile("package op")
	for _, e := range enums {
		f.line("\n// %s selects %s.\ntype %[1]s string\n\n// These are the values of %[1]s.\nconst (", e.name, e.doc)
		for _, v := range e.values {
			f.line("%s%s %s = %q%s", e.prefix, v.name, e.name, snake(v.name), prefixed(" // ", v.doc))
		}
		f.line(")\n\nfunc (v %s) number() uint32 {\nswitch v {\ncase \"\":\nreturn 0", e.name)
		for _, v := range e.values {
			f.line("case %s%s:\nreturn %d", e.prefix, v.name, v.number)
		}
		f.line("}\nreturn unknownChoice\n}")
	}
	f.notes("var fieldNotes = []note{", "{%q, %q},", "}", golang.fieldNotes())
	f.notes("var hints = []note{", "{%q, %q},", "}", golang.hints())
	return f
}

// goBuilders generates the Go builder for each kernel.
func goBuilders() *file {
	f := newFile(fmt.Sprintf("package op\n\nimport %q", kernelPath()))
	for _, s := range signatures() {
		f.line("\n// %s builds a command of the kernel %s:\n//\n//\t%s", s.builder, s.Name, s.summary())
		for _, paragraph := range strings.Split(s.Doc, "\n")[1:] {
			f.line("//\n// %s", paragraph)
		}
		f.line("type %s struct {", s.builder)
		for _, m := range s.members() {
			f.line("%s %s // %s", m.name, golang.typeOf(m), m.comment())
		}
		f.line("}\n\n// Command encodes the kernel call.\nfunc (k %s) Command() kernel.Command {", s.builder)
		f.line("c := kernel.Command{Op: kernel.%s}", s.builder)
		f.statements(golang, "", s)
		f.line("return c\n}")
	}
	return f
}

func goSamples(pkg string) *file {
	f := newFile(fmt.Sprintf("package %s\n\nimport (\n%q\n%q\n)", pkg, kernelPath(), kernelPath()+"/op"))
	f.line("\nfunc samples(formula op.Expr) []kernel.Command {\nreturn []kernel.Command{")
	for _, s := range signatures() {
		f.line("%s{%s}.Command(),", golang.builder(s), golang.sample(s))
	}
	f.line("}\n}")
	return f
}
