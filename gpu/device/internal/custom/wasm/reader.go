package wasm

import (
	"fmt"

	"idlemesh/gpu/device/internal/custom/ir"
)

// An Error says why a module is not a kernel.
type Error struct {
	Reason string
	// Offsets holds the position of the cause in the module, and then those of the calls that lead there.
	Offsets []int
}

func (e *Error) Error() string { return e.Reason }

// refuse ends the work on a module. The exported functions turn its panic into their error.
func refuse(offset int, format string, args ...any) {
	panic(&Error{Reason: fmt.Sprintf(format, args...), Offsets: []int{offset}})
}

// catch returns the refusal with which do has ended, if any.
func catch(do func()) (refusal *Error) {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case *Error:
			refusal = cause
		default:
			panic(cause)
		}
	}()
	do()
	return nil
}

// A reader reads the bytes of a module from one offset to another, and refuses the module if they are malformed.
type reader struct {
	module  []byte
	at, end int
}

func (r *reader) isDone() bool { return r.at == r.end }

// take returns a reader of the next n bytes, and skips them.
func (r *reader) take(n uint32) reader {
	if uint64(n) > uint64(r.end-r.at) {
		refuse(r.at, "the module is malformed: it ends within a section, a function or a number")
	}
	r.at += int(n)
	return reader{r.module, r.at - int(n), r.at}
}

func (r *reader) bytes(n uint32) []byte {
	part := r.take(n)
	return r.module[part.at:part.end]
}

func (r *reader) byte() byte { return r.bytes(1)[0] }

func (r *reader) name() string { return string(r.bytes(r.u32())) }

// number reads a LEB128 number of at most the given width. It returns the bits, and how many the encoding has.
func (r *reader) number(width int) (bits uint64, count int) {
	for count < width {
		c := r.byte()
		bits |= uint64(c&0x7f) << count
		count += 7
		if c < 0x80 {
			return bits, count
		}
	}
	refuse(r.at, "the module is malformed: a number has more than %d bits", width)
	return 0, 0
}

func (r *reader) u32() uint32 {
	bits, _ := r.number(32)
	if bits>>32 != 0 {
		refuse(r.at, "the module is malformed: a number has more than 32 bits")
	}
	return uint32(bits)
}

func (r *reader) signed(width int) int64 {
	bits, count := r.number(width)
	unused := max(64-count, 0)
	return int64(bits) << unused >> unused
}

// types reads a vector of value types. It does not check them, because code that a kernel cannot reach may use any.
func (r *reader) types() (list []ir.Type) {
	for _, code := range r.bytes(r.u32()) {
		list = append(list, ir.Type(code))
	}
	return list
}

// constant reads an expression that is one i32.const.
func (r *reader) constant(what string) uint32 {
	if r.byte() == opI32Const {
		value := r.signed(32)
		if r.byte() == opEnd {
			return uint32(value)
		}
	}
	refuse(r.at, "%s is not a constant of type i32", what)
	return 0
}
