package main

import (
	"fmt"
	"strings"

	"idlemesh/gpu/kernel"
)

// A note explains the device's error messages that contain its phrase.
type note struct{ phrase, text string }

// fieldNotes returns a note for each kernel, with a comma-separated list of the form "SLOT is FIELD".
func (l *language) fieldNotes() (notes []note) {
	for _, s := range signatures() {
		var names []string
		for _, f := range s.fields {
			for _, st := range f.stores {
				name := f.name
				if m, ok := st.value.(member); ok {
					name = string(m)
				}
				if name != "" && name != st.slot && st.slot != "Flags" && st.slot != "Params" {
					names = append(names, st.slot+" is "+l.ident(name))
				}
			}
		}
		if len(names) > 0 {
			notes = append(notes, note{": " + s.Name + ": ", strings.Join(names, ",")})
		}
	}
	return notes
}

// hints returns the notes that explain type numbers and common refusals of the device, in this language's spelling.
func (l *language) hints() (notes []note) {
	for _, phrase := range []string{"has type", "must have"} {
		for t := range 256 {
			if name := typeName(kernel.DType(t)); name != "" {
				notes = append(notes, note{fmt.Sprintf("%s %d", phrase, t), fmt.Sprintf("type %d is %s", t, name)})
			}
		}
	}
	return append(notes,
		note{"type of GGUF", "set the operand's type"},
		note{"submit it in parts", l.submitAll + " divides lists and gemm; divide any other command by its rows"},
		note{"a list has 1 to", l.submitAll + " takes longer lists"},
		note{"more than 40 bytes", "a constant takes 5 bytes and any other step 1: if the expression does not fit, " +
			"load its constants from the planes of a broadcast operand, or divide it between two commands; " +
			"planes are 0 to 7, and a function with parameters needs the unary kernel"},
		note{"more than 4 values on the stack", "put the deeper operand first, as in (a*x + b)*x + c, " +
			"or divide the expression between two commands"},
	)
}
