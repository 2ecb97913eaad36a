// Package dl loads C libraries at run time and calls their functions, without a C compiler or headers.
//
// Arguments and results are integers or pointers. A library is never unloaded, because drivers run threads of their
// own. Everything is safe for concurrent use.
package dl

import (
	"bytes"
	"fmt"
	"unsafe"
)

// A Library is a loaded shared library.
type Library struct{ handle uintptr }

// A Func is the address of a C function. Zero means that the library lacks the function.
type Func uintptr

// A Symbol names a function and the variable that receives its address.
type Symbol struct {
	Name string
	Func *Func
}

// Require binds the symbols, and fails if the library lacks one.
func (l Library) Require(symbols []Symbol) error {
	for _, s := range symbols {
		if *s.Func = l.Lookup(s.Name); *s.Func == 0 {
			return fmt.Errorf("missing symbol %s", s.Name)
		}
	}
	return nil
}

// Optional binds the symbols, and leaves those that the library lacks at zero.
func (l Library) Optional(symbols []Symbol) {
	for _, s := range symbols {
		*s.Func = l.Lookup(s.Name)
	}
}

// CString returns a NUL-terminated copy of s.
func CString(s string) *byte { return &append([]byte(s), 0)[0] }

// BufferString returns the text that a C function wrote into buf.
func BufferString(buf []byte) string {
	text, _, _ := bytes.Cut(buf, []byte{0})
	return string(text)
}

// GoString copies the NUL-terminated string at p, which may be nil.
func GoString(p *byte) string {
	n := 0
	for p != nil && *(*byte)(unsafe.Add(unsafe.Pointer(p), n)) != 0 {
		n++
	}
	return string(unsafe.Slice(p, n))
}
