package wasmbin

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
)

// StdinInput is the name of the input that RedirectStdin opens.
const StdinInput = "stdin"

const wasiModule = "wasi_snapshot_preview1"

// RedirectStdin returns a module that begins by opening /in/stdin as its descriptor 0, as a shell does for "<". It uses
// only ordinary WASI calls, so nodes of every release run, resume and check it alike.
//
// DWARF sections are kept unless code has moved. Linkers pad function indices, so it rarely does.
func RedirectStdin(b []byte, r Rules) ([]byte, error) {
	w, read, err := openReader(b, r)
	if err != nil {
		return nil, err
	}
	if read < 0 {
		return nil, errors.New("the module never reads stdin")
	}
	w.added = 2
	const (
		pathOpenType = "\x60\x09\x7f\x7f\x7f\x7f\x7f\x7e\x7e\x7f\x7f\x01\x7f"
		renumberType = "\x60\x02\x7f\x7f\x01\x7f"
		startType    = "\x60\x00\x00"
	)
	return w.withFunction(map[byte][]byte{
		1: w.extended(1, []byte(pathOpenType), []byte(renumberType), []byte(startType)),
		2: w.extended(2, wasiImport("path_open", w.newType), wasiImport("fd_renumber", w.newType+1)),
		3: w.extended(3, appendU32(nil, w.newType+2)),
		8: appendU32(nil, uint32(len(w.funcs))+w.added),
	}, w.openStdin())
}

var fdRead = Import{wasiModule, "fd_read"}

// openReader returns a rewriter for a module, and the index of its import fd_read, or -1 if it cannot read.
func openReader(b []byte, r Rules) (_ *rewriter, read int, _ error) {
	s := scan{info: &scanInfo{start: -1}}
	if err := s.run(b, r); err != nil || s.mod.Memory == 0 {
		return nil, -1, err
	}
	return newRewriter(&s), slices.Index(s.mod.Imports, fdRead), nil
}

func wasiImport(name string, typ uint32) []byte {
	return appendU32(append(appendName(appendName(nil, wasiModule), name), byte(Function)), typ)
}

// withFunction returns the module with some changed sections, which add imports and declare a further function, and
// with that function's body.
func (w *rewriter) withFunction(changed map[byte][]byte, body []byte) ([]byte, error) {
	exports, exportCount := w.ownExports()
	code, moved := w.renumberedCode(body)
	changed[6] = w.renumberedGlobals()
	changed[7] = append(appendU32(nil, exportCount), exports...)
	changed[9] = w.newElements()
	changed[10] = code
	w.replaced = nil // A replaced function keeps its name.
	out := []byte(header)
	for _, id := range [...]byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 12, 10, 11} {
		body, ok := changed[id]
		if !ok {
			body = w.b[w.info.sections[id].at:w.info.sections[id].end]
		}
		if len(body) > 0 {
			out = appendSection(out, id, body)
		}
	}
	out = w.newCustoms(out)
	if w.err != nil {
		return nil, w.err
	}
	if !moved {
		debug := DWARF(w.b)
		for _, name := range slices.Sorted(maps.Keys(debug)) {
			out = AppendCustom(out, name, debug[name])
		}
	}
	return out, nil
}

// openStdin returns the body of the new start function. It borrows the first eight bytes of memory for the path and
// then for the descriptor, and traps if the input is missing.
func (w *rewriter) openStdin() []byte {
	const (
		path      = "in/" + StdinInput
		rootDir   = 3
		rightRead = 2
		saved     = 0 // index of the only local

		load32, load64, store64 = 0x28, 0x29, 0x37
		noResult                = 0x40
	)
	pathOpen, renumber := w.imports, w.imports+1
	c := asm{1, 1, 0x7e}
	c.i32(0)
	c.op(load64, 0, 0)
	c.set(saved)
	c.i32(0)
	c.i64(int64(binary.LittleEndian.Uint64([]byte(path))))
	c.op(store64, 0, 0)

	c.i32(rootDir)
	c.i32(0) // lookup flags
	c.i32(0) // address of the path
	c.i32(int32(len(path)))
	c.i32(0) // open flags
	c.i64(rightRead)
	c.i64(0) // inherited rights
	c.i32(0) // descriptor flags
	c.i32(0) // address of the result
	c.call(pathOpen)
	c.op(opIf, noResult, opUnreachable, opEnd)

	c.i32(0)
	c.op(load32, 0, 0)
	c.i32(0)
	c.call(renumber)
	c.op(opIf, noResult, opUnreachable, opEnd)

	c.i32(0)
	c.get(saved)
	c.op(store64, 0, 0)
	if w.info.start >= 0 {
		c.call(w.index(uint32(w.info.start)))
	}
	return append(c, opEnd)
}

// extended returns a section with further entries.
func (w *rewriter) extended(id int, entries ...[]byte) []byte {
	n := w.reopen(id)
	return slices.Concat(appendU32(nil, n+uint32(len(entries))), w.rest(), slices.Concat(entries...))
}

func (w *rewriter) renumberedGlobals() []byte {
	n := w.reopen(6)
	out := appendU32(nil, n)
	for range n {
		out = append(out, w.u8(), w.u8())
		out = w.constant(out)
	}
	return out
}

// renumberedCode returns the code section with the new function indices and a further body. It also reports whether
// any instruction has moved.
func (w *rewriter) renumberedCode(last []byte) (out []byte, moved bool) {
	section := w.info.sections[10]
	n := w.reopen(10)
	out = appendPadded(out, n+1, w.at-section.at)
	var body []byte
	for i, f := range w.info.functions {
		sizeWidth := f.at - w.at
		w.at, w.end = f.at, f.end
		w.used = [costs]int{}
		w.localGroups(int(w.scan.types[w.funcs[int(w.imports)+i]].params))
		body = append(body[:0], w.b[f.at:w.at]...)
		w.frames = append(w.frames[:0], frame{})
		for w.err == nil && len(w.frames) > 0 {
			in := w.instr()
			switch in.code {
			case opCall, opRefFunc:
				body = appendPadded(append(body, byte(in.code)), w.index(in.x), w.at-in.at-1)
				continue
			case opBlock, opLoop, opIf:
				w.frames = append(w.frames, frame{})
			case opEnd:
				w.frames = w.frames[:len(w.frames)-1]
			}
			body = append(body, w.b[in.at:w.at]...)
		}
		out = append(appendPadded(out, uint32(len(body)), sizeWidth), body...)
	}
	moved = len(out) != section.end-section.at
	return append(appendU32(out, uint32(len(last))), last...), moved
}

// appendPadded appends v as a LEB128 number of at least width bytes.
func appendPadded(b []byte, v uint32, width int) []byte {
	for ; width > 1; width-- {
		b = append(b, byte(v)|0x80)
		v >>= 7
	}
	return appendU32(b, v)
}
