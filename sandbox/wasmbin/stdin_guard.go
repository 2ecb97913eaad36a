package wasmbin

import "encoding/binary"

// WithheldStdinMessage is what a module from GuardStdin prints before it exits with 2.
const WithheldStdinMessage = "the module reads stdin, which submit has left unread; " +
	"pass it on with --stdin, or give an empty one with < /dev/null\n"

// GuardStdin returns a module that fails when it reads its stdin, instead of finding that empty. A module that cannot
// read is returned unchanged. As with RedirectStdin, nodes of every release run the result alike.
func GuardStdin(b []byte, r Rules) ([]byte, error) {
	w, read, err := openReader(b, r)
	if err != nil || read < 0 {
		return b, err
	}
	const (
		readType   = "\x60\x04\x7f\x7f\x7f\x7f\x01\x7f" // also that of fd_write
		adviseType = "\x60\x04\x7f\x7e\x7e\x7f\x01\x7f"
		exitType   = "\x60\x01\x7f\x00"
	)
	w.added = 3
	guard := uint32(len(w.funcs)) + w.added
	w.replaced = map[uint32]uint32{}
	for i, imported := range w.mod.Imports {
		if imported == fdRead {
			w.replaced[uint32(i)] = guard
		}
	}
	changed := map[byte][]byte{
		1: w.extended(1, []byte(readType), []byte(adviseType), []byte(exitType)),
		2: w.extended(2, wasiImport("fd_write", w.newType), wasiImport("fd_advise", w.newType+1),
			wasiImport("proc_exit", w.newType+2)),
		3: w.extended(3, appendU32(nil, w.newType)),
	}
	if w.info.start >= 0 {
		changed[8] = appendU32(nil, w.index(uint32(w.info.start)))
	}
	return w.withFunction(changed, w.guardedRead(uint32(read)))
}

// guardedRead returns the body of the function that replaces fd_read. Descriptor 0 is stdin only while it is a stream,
// because a module may open a file in its place. The message may overwrite memory, since the module then exits.
func (w *rewriter) guardedRead(read uint32) []byte {
	const (
		stderr, errnoSPIPE, exitCode = 2, 70, 2
		iovec, written, text         = 0, 8, 16 // addresses

		isZero, isEqual, store64 = 0x45, 0x46, 0x37
		noResult                 = 0x40
	)
	write, advise, exit := w.imports, w.imports+1, w.imports+2
	c := asm{0}
	store := func(address int, value uint64) {
		c.i32(int32(address))
		c.i64(int64(value))
		c.op(store64, 0, 0)
	}
	c.get(0)
	c.op(isZero, opIf, noResult)
	c.i32(0)
	c.i64(0)
	c.i64(0)
	c.i32(0)
	c.call(advise)
	c.i32(errnoSPIPE)
	c.op(isEqual, opIf, noResult)

	padded := append([]byte(WithheldStdinMessage), make([]byte, 8)...)
	for at := 0; at < len(WithheldStdinMessage); at += 8 {
		store(text+at, binary.LittleEndian.Uint64(padded[at:]))
	}
	store(iovec, text|uint64(len(WithheldStdinMessage))<<32)
	for _, argument := range []int32{stderr, iovec, 1, written} {
		c.i32(argument)
	}
	c.call(write)
	c.op(opDrop)
	c.i32(exitCode)
	c.call(exit)
	c.op(opUnreachable, opEnd, opEnd)

	for parameter := range uint32(4) {
		c.get(parameter)
	}
	c.call(read)
	return append(c, opEnd)
}
