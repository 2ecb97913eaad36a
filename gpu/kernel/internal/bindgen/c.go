package main

import (
	"fmt"
	"strings"
)

var clang = &language{
	ident:   snake,
	builder: func(s signature) string { return "mesh_op_" + s.Name },
	constant: func(e *enum, value string) string {
		return strings.ToUpper("mesh_" + e.prefix + "_" + snake(value))
	},
	typeOf: func(f field) string {
		if strings.HasPrefix(f.typ, "uint") {
			return f.typ + "_t"
		}
		if name, ok := map[string]string{"bool": "_Bool", "float32": "float", "float64": "double"}[f.typ]; ok {
			return name
		}
		return "mesh_" + snake(f.typ)
	},
	member: "k.%s", helper: "mesh__%s(%s)", elementType: "MESH_TYPE_%s", number: "%s.number", flagNumber: "%s.number",
	storeExpr: "mesh__encode(c.params, %s)", end: ";", initializer: ".%s = %s", array: "{%[2]s}",
	submitAll: "mesh_submit_all",
}

// cTables generates the C definitions of the kernels' enums.
func cTables() *file {
	f := newFile(`// This part of idlemesh.h has the kernels' functions, and the notes for error messages.
//
// Each kind of function is a struct, because C converts between enums. The empty first member makes it an error to
// initialize one with an integer.`)
	for _, e := range enums {
		name := "mesh_" + snake(e.name)
		f.line("\n// A %s selects %s.", name, e.doc)
		f.line("__extension__ typedef struct { struct {} distinct; uint8_t number; } %s;", name)
		for _, v := range e.values {
			f.line("#define %s ((%s){.number = %d})%s", clang.constant(&e, v.name), name, v.number, prefixed(" // ", v.doc))
		}
	}
	f.line("\ntypedef struct { const char *phrase, *text; } mesh__note;")
	f.notes("static const mesh__note mesh__field_notes[] = {", "  {%q, %q},", "  {0, 0},\n};", clang.fieldNotes())
	f.notes("static const mesh__note mesh__hints[] = {", "  {%q, %q},", "  {0, 0},\n};", clang.hints())
	return f
}

// cBuilders generates the C builder for each kernel.
func cBuilders() *file {
	f := newFile(`// This part of idlemesh.h has a builder for every kernel. It takes named fields, and the others are zero:
//
//   mesh_command c = mesh_op_softmax(.dst = y, .x = x, .rows = 1, .cols = 3);`)
	for _, s := range signatures() {
		f.line("\n// %s\ntypedef struct {", s.summary())
		for _, m := range s.members() {
			name := snake(m.name)
			if m.length > 0 {
				name += fmt.Sprintf("[%d]", m.length)
			}
			f.line("  %s %s; // %s", clang.typeOf(m), name, m.comment())
		}
		f.line("} mesh_%s_args;\n", s.Name)
		f.line("#define %s(...) mesh_%s_command((mesh_%[2]s_args){__VA_ARGS__})", clang.builder(s), s.Name)
		f.line("static inline mesh_command mesh_%s_command(mesh_%[1]s_args k) {", s.Name)
		f.line("  mesh_command c = {.op = MESH_%s};", strings.ToUpper(s.Name))
		f.statements(clang, "  ", s)
		f.line("  return c;\n}")
	}
	return f
}

func cSamples() *file {
	f := newFile("mesh_command samples[] = {")
	for _, s := range signatures() {
		f.line("  %s(%s),", clang.builder(s), clang.sample(s))
	}
	f.line("};")
	return f
}
