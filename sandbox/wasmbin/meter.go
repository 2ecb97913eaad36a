package wasmbin

// assemble appends the function's code to out, with the fuel charges inserted.
func (w *rewriter) assemble(out asm, depth uint32) asm {
	w.settle()
	w.reload(&out)
	defer func(fuelInLocal bool) { w.fuelInLocal = fuelInLocal }(w.fuelInLocal)
	last := 0
	for _, c := range w.charges {
		if c.fuel == 0 && c.check == noCheck {
			continue
		}
		w.sources.move(c.at, len(out)-last)
		out = append(out, w.code[last:c.at]...)
		last = c.at
		w.fuelInLocal = c.fuelInLocal
		w.appendCharge(&out, c, depth)
	}
	w.sources.move(len(w.code), len(out)-last)
	return append(out, w.code[last:]...)
}

// A call anywhere in a loop keeps the compiler from holding values in registers, so a loop that calls refuel is two
// to three times slower. Instead, the rewritten code exits the loop to refuel and then re-enters it:
//
//	block type
//	  loop
//	    block
//	      loop type
//	        … br_if fuel < 0 1 … the loop's own body
//	      end
//	      br 2
//	    end
//	    call refuel
//	    br 0
//	  end
//	  unreachable
//	end
//
// This is safe because a loop without parameters keeps all its state in locals, not on the operand stack.

// loopWraps is the number of blocks that the rewriter adds around a loop, so that the code can leave the loop to
// refuel.
const loopWraps = 3

// maxWrapDepth is the nesting depth beyond which loops are not wrapped, because compile time is superlinear in
// nesting depth.
const maxWrapDepth = 256

// wrappable reports whether a loop can be enclosed in the extra blocks that let it refuel outside the loop body. It
// must be called before the loop's block is opened.
func (w *rewriter) wrappable(in instr) bool {
	return !w.dead && len(w.blocks) < maxWrapDepth && (in.block < 0 || w.scan.types[in.block].params == 0)
}

func (w *rewriter) wrapped() bool {
	last := len(w.blocks) - 1
	return last > 0 && w.blocks[last].wraps > w.blocks[last-1].wraps
}

// beginWrap emits the opening wrapper blocks and the loop instruction. The loop parameter holds the opcode followed
// by the block type.
func (w *rewriter) beginWrap(out *asm, loop []byte) {
	out.op(opBlock)
	out.op(loop[1:]...)
	out.op(opLoop, emptyBlock, opBlock, emptyBlock)
	out.op(loop...)
}

func (w *rewriter) endWrap(out *asm) {
	out.op(opEnd, opBr, 2, opEnd)
	out.i32(0)
	out.call(w.refuel)
	w.reload(out)
	out.op(opBr, 0, opEnd, opUnreachable, opEnd)
}

func (w *rewriter) appendCharge(out *asm, c charge, depth uint32) {
	if c.check == checkLoop {
		w.appendLoopCharge(out, c)
		return
	}
	w.spend(out, c.fuel)
	switch c.check {
	case checkFuel:
		w.appendCheck(out)
	case checkEntry:
		f := &w.info.functions[w.fn]
		out.getGlobal(w.depth)
		out.i64(f.slots)
		out.op(i64Sub)
		out.tee(depth)
		w.fuelLeft(out)
		out.op(i64Or)
		out.i64(0)
		out.op(i64LessS, opIf, emptyBlock)
		out.get(depth)
		out.call(w.helper(helpEnter, 0))
		w.reload(out)
		out.op(opEnd)
	}
}

func (w *rewriter) appendLoopCharge(out *asm, c charge) {
	w.fuelLeft(out)
	out.i64(0)
	out.op(i64LessS, opBrIf, 1)
	w.spend(out, c.fuel)
}

func (w *rewriter) appendCheck(out *asm) {
	w.fuelLeft(out)
	out.i64(0)
	out.op(i64LessS, opIf, emptyBlock)
	out.i32(0)
	out.call(w.refuel)
	w.reload(out)
	out.op(opEnd)
}

// reload emits code that copies the fuel counter from its global to the local that caches it. This is needed after
// any call, because the callee may have used fuel. The cache exists because, in a small loop, reading a global that
// was just written takes longer than the rest of the iteration.

func (w *rewriter) reload(out *asm) {
	if w.fuelInLocal {
		out.getGlobal(w.fuel)
		out.set(w.fuelLocal)
	}
}

func (w *rewriter) fuelLeft(out *asm) {
	if w.fuelInLocal {
		out.get(w.fuelLocal)
	} else {
		out.getGlobal(w.fuel)
	}
}

func (w *rewriter) spend(out *asm, n int64) {
	if n == 0 {
		return
	}
	w.fuelLeft(out)
	out.i64(n)
	out.op(i64Sub)
	if w.fuelInLocal {
		out.tee(w.fuelLocal)
	}
	out.setGlobal(w.fuel)
}
