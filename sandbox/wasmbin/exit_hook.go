package wasmbin

import "errors"

var procExit = Import{wasiModule, "proc_exit"}

// CallAtExit returns a module that calls one of its exports before it ends with success. That export takes and returns
// nothing, and may exit with another code. A module without the export is returned unchanged. As with RedirectStdin,
// nodes of every release run the result alike.
func CallAtExit(b []byte, export string, r Rules) ([]byte, error) {
	for _, wrap := range []func(*rewriter, uint32) (uint32, asm){(*rewriter).wrapExit, (*rewriter).wrapStep} {
		s := scan{info: &scanInfo{start: -1}}
		err := s.run(b, r)
		if err != nil {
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
		wrapped, body := wrap(w, hook)
		if body == nil {
			continue
		}
		types := w.extended(3, appendU32(nil, w.funcs[wrapped]))
		if b, err = w.withFunction(map[byte][]byte{3: types}, append(body, opEnd)); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// callIfZero calls a function if the first local is zero.
func (c *asm) callIfZero(function uint32) {
	const isZero, noResult = 0x45, 0x40
	c.get(0)
	c.op(isZero, opIf, noResult)
	c.call(function)
	c.op(opEnd)
}

// wrapExit gives the place of proc_exit to the next function. It returns the former's index and the latter's body,
// which is nil if the module lacks that import.
func (w *rewriter) wrapExit(hook uint32) (wrapped uint32, body asm) {
	w.replaced = map[uint32]uint32{}
	for i, imported := range w.mod.Imports {
		if imported == procExit {
			wrapped = uint32(i)
			w.replaced[wrapped] = uint32(len(w.funcs))
		}
	}
	if len(w.replaced) == 0 {
		return 0, nil
	}
	body = asm{0}
	body.callIfZero(hook)
	body.get(0)
	body.call(wrapped)
	return wrapped, body
}

// wrapStep does the same for the export step.
func (w *rewriter) wrapStep(hook uint32) (wrapped uint32, body asm) {
	step, ok := w.exportedFunction("step")
	if !ok || w.mod.Command {
		return 0, nil
	}
	w.reexported = map[string]uint32{"step": uint32(len(w.funcs))}
	body = asm{1, 1, 0x7f}
	body.call(step)
	body.set(0)
	body.callIfZero(hook)
	body.get(0)
	return step, body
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
