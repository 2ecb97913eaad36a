package main

import (
	"fmt"
	"strings"
)

var rust = &language{
	ident:    snake,
	builder:  func(s signature) string { return "op::" + s.builder },
	constant: func(e *enum, value string) string { return "op::" + e.name + "::" + value },
	typeOf: func(f field) string {
		name := strings.NewReplacer("uint", "u", "float", "f").Replace(f.typ)
		if f.length > 0 {
			return fmt.Sprintf("[%s; %d]", name, f.length)
		}
		return name
	},
	member: "self.%s", helper: "%s(%s)", elementType: "abi::TYPE_%s", number: "%s as u32", flagNumber: "%s as u16",
	storeExpr: "c.params = %s.encode()", end: ";", initializer: "%s: %s", array: "[%[2]s]",
	submitAll: "submit_all",
}

func rustNotes() *file {
	f := newFile("//! Notes for the device's error messages, each after the phrase that it explains.")
	f.notes("pub const FIELD_NOTES: &[(&str, &str)] = &[", "    (%q, %q),", "];", rust.fieldNotes())
	f.notes("pub const HINTS: &[(&str, &str)] = &[", "    (%q, %q),", "];", rust.hints())
	return f
}

// rustBuilders generates the Rust builder for each kernel.
func rustBuilders() *file {
	const derive = "#[derive(Clone, Copy, Debug, Default, PartialEq)]"
	f := newFile(`//! A typed builder for every kernel. A module gets the version of the kernel table that its builders need.
#![allow(rustdoc::broken_intra_doc_links)] // Brackets hold shapes and indices.

use crate::encode::*;
pub use crate::expr::Expr;
use crate::{abi, Command, Operand};`)
	for _, e := range enums {
		f.line("\n/// Selects %s.\n%s\npub enum %s {\n    #[default]\n    Unset = 0,", e.doc, derive, e.name)
		for _, v := range e.values {
			if v.doc != "" {
				f.line("    /// %s", v.doc)
			}
			f.line("    %s = %d,", v.name, v.number)
		}
		f.line("}")
	}
	for _, s := range signatures() {
		f.line("\n/// %s\n%s\npub struct %s {", s.summary(), derive, s.builder)
		for _, m := range s.members() {
			f.line("    /// %s\n    pub %s: %s,", m.comment(), snake(m.name), rust.typeOf(m))
		}
		f.line("}\n\nimpl %s {\n    /// Encodes the kernel call.", s.builder)
		f.line("    #[inline]\n    #[must_use]\n    pub fn command(self) -> Command {")
		f.line("        let mut c = Command { op: abi::%s, ..Command::default() };", strings.ToUpper(s.Name))
		f.statements(rust, "        ", s)
		f.line("        c\n    }\n}")
	}
	return f
}

func rustSamples() *file {
	f := newFile("[")
	for _, s := range signatures() {
		f.line("    %s { %s }.command(),", rust.builder(s), rust.sample(s))
	}
	f.line("]")
	return f
}
