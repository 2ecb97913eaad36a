package wasmbin

import (
	"errors"
	"slices"
)

var procExit = Import{wasiModule, "proc_exit"}

// CallAtExit returns a module that calls one of its exports before it ends with success. That export takes and returns
// nothing, and may exit with another code. A module without the export is returned unchanged. As with RedirectStdin,
// nodes of every release run the result alike.
func CallAtExit(b []byte, export string, r Rules) ([]byte, error) {
	s := scan{info: &scanInfo{start: -1}}
	if err := s.run(b, r); err != nil {
		return nil, err
	}
	w := newRewriter(&s)
	w.added = 0
	hook, ok := w.exportedFunction(export)
	if !ok {
		return b, nil
	}
	if t := w.scan.types[w.funcs[hook]]; t.params+t.results > 0 {
		return nil, errors.New("the export " + export + " must take and return nothing")
	}
	const isZero, noResult = 0x45, 0x40
	added := uint32(len(w.funcs))
	step, hasStep := w.exportedFunction("step")
	exit := slices.Index(s.mod.Imports, procExit)
	var wrapped uint32
	var c asm
	switch {
	case hasStep && !s.mod.Command:
		wrapped, c = step, asm{1, 1, 0x7f}
		c.call(step)
		c.set(0)
		c.get(0)
		c.op(isZero, opIf, noResult)
		c.call(hook)
		c.op(opEnd)
		c.get(0)
		w.reexported = map[string]uint32{"step": added}
	case exit >= 0:
		wrapped, c = uint32(exit), asm{0}
		c.get(0)
		c.op(isZero, opIf, noResult)
		c.call(hook)
		c.op(opEnd)
		c.get(0)
		c.call(wrapped)
		w.replaced = map[uint32]uint32{}
		for i, imported := range s.mod.Imports {
			if imported == procExit {
				w.replaced[uint32(i)] = added
			}
		}
	default:
		return b, nil
	}
	return w.withFunction(map[byte][]byte{3: w.extended(3, appendU32(nil, w.funcs[wrapped]))}, append(c, opEnd))
}

// exportedFunction returns the index of the function that the module exports under a name.
func (w *rewriter) exportedFunction(name string) (index uint32, ok bool) {
	for range w.reopen(7) {
		export := string(w.bytes(w.u32(), "name"))
		kind := Kind(w.u8())
		index = w.u32()
		if export == name && kind == Function {
			return index, true
		}
	}
	return 0, false
}
