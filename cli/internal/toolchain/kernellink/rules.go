package kernellink

import (
	"fmt"

	"idlemesh/gpu/device/custom"
	"idlemesh/sandbox/wasmbin"
)

// Package custom makes the final decision whether a kernel is valid. This file first looks for the mistakes that are
// common in C and Rust, because it can name the library function that is the cause, and say what to do instead.

// A caller is the last call from the author's code on the way to an instruction.
type caller struct {
	position string
	callee   string // empty if the instruction is itself the author's
}

func (c caller) refuse(what, next string) *Refusal {
	text := "it " + what
	if c.callee != "" {
		text = fmt.Sprintf("it calls %s, which %s", c.callee, what)
	}
	return &Refusal{Position: c.position, Cause: text, Next: next}
}

// A ruleChecker visits a kernel's functions depth first.
type ruleChecker struct {
	data             wasmbin.Segment
	started, checked map[*function]bool
}

// checkRules returns the first thing that the kernel does and must not, or nil.
func (k *kernel) checkRules(data wasmbin.Segment) *Refusal {
	c := ruleChecker{data: data, started: map[*function]bool{}, checked: map[*function]bool{}}
	return c.checkFunction(k.root, caller{})
}

const moveToMain = "move that out of the kernel, which can neither print, use files, allocate nor call the host"

// checkFunction checks a function and all that it calls, and refuses recursion and calls of the host. An error in
// library code is blamed on from, the author's last call on the way there.
func (c ruleChecker) checkFunction(f *function, from caller) *Refusal {
	switch {
	case c.checked[f]:
		return nil
	case f.Import != nil && f.Import.Module != custom.ImportModule:
		return from.refuse("needs the host", moveToMain)
	case c.started[f]:
		return from.refuse("is recursive", "use a loop, with a small array as its stack")
	}
	c.started[f] = true
	for i, in := range f.code {
		here := from
		if in.position != "" {
			here = caller{position: in.position}
		}
		if refusal := c.checkInstruction(f.code[:i+1], here); refusal != nil {
			return refusal
		}
	}
	c.checked[f] = true
	return nil
}

// checkInstruction checks the last of the given instructions.
func (c ruleChecker) checkInstruction(code []instruction, here caller) *Refusal {
	switch in := code[len(code)-1]; {
	case in.Opcode == opCall:
		if here.callee == "" {
			here.callee = in.callee.name()
		}
		if prints(here.callee) {
			return here.refuse("prints", "print in main, which can also call the kernel for one item")
		}
		return c.checkFunction(in.callee, here)
	case in.Opcode == opCallIndirect && here.callee != "":
		return here.refuse("uses a pointer to a function", "move that call to main, or write a function of your own for it")
	case in.Opcode == opCallIndirect:
		return here.refuse("uses a pointer to a function", "call functions directly, for example from a switch")
	case in.Opcode == opMemorySize || in.Opcode == opMemoryGrow:
		return here.refuse("allocates memory", "use a local array of a fixed size, or a part of the row")
	case in.position != "" && c.readsVariable(code): // A library may have such a read on a path that it never takes.
		return here.refuse("reads a global variable that can change",
			"make the variable constant, or pass its value as an argument or an input")
	}
	return nil
}

// prints reports whether a function of C's or Rust's library prints. Such a function would otherwise be refused for
// using function pointers, which would mislead the author. The list includes the functions with which clang replaces
// printf.
func prints(name string) bool {
	switch name {
	case "printf", "iprintf", "__small_printf", "vprintf", "fprintf", "fiprintf", "__small_fprintf", "puts", "fputs",
		"putchar", "putc", "fputc", "fwrite", "perror", "std::io::stdio::_print", "std::io::stdio::_eprint":
		return true
	}
	return false
}

// readsVariable reports whether the last instruction loads from a fixed address outside the read-only data. Other
// accesses to variables fault when they run.
func (c ruleChecker) readsVariable(code []instruction) bool {
	if len(code) < 2 {
		return false
	}
	base, load := code[len(code)-2], code[len(code)-1]
	if base.Opcode != opI32Const || load.Opcode < opFirstLoad || load.Opcode > opLastLoad {
		return false
	}
	address := base.Operand + load.Operand
	return address < custom.StackAddress && !contains(c.data, address)
}
