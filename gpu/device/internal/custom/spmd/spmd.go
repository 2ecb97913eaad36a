// Package spmd rewrites a kernel's program so that each lane of the CPU's vectors runs one item, as ISPC does.
//
// The items that run together are a gang. A value is uniform if the gang's items share it, linear if it grows by a
// constant stride from one lane to the next, and otherwise varying. Only varying values need vectors, and a linear
// address makes one vector load. Where the items disagree on a jump, a mask says which of them are active, and the
// others wait at their label.
//
// Many values are linear in most gangs but not in all, such as the column of an item in a grid, and most gangs agree on
// a jump that depends on such values. A gang therefore starts in a speculative copy of the code, whose guards check
// these assumptions. If one fails, the gang starts again in a copy that masks those jumps, or in one that assumes
// nothing.
//
// Vector code reports no faults. A gang works on private copies of its rows, and gives up before it would execute
// anything that follows a fault. The caller then runs its items one by one; see State.
//
// The time is bounded whatever the program, and the functions are safe for concurrent use. Package ir has the terms.
package spmd

import "idlemesh/gpu/device/internal/custom/ir"

// A Program runs gangs until it has no items left, or until one gives up. It has no Stop and no Return, and ends after
// its last instruction. Its Item is the first item of all, and its Row window holds all rows. Its Stack window starts
// with a State, and must be aligned like a vector.
//
// A vector register holds Lanes values of 32 bits, or half as many of 64. An instruction of package ir whose result is
// a vector works on each lane. Only these occur:
//
//   - Move, which may change the type, and And, Or and Xor, which ignore it.
//   - Add and Sub; Mul, except for I64; Min and Max, except for I64.
//   - For floats, Div, Sqrt, Ceil, Floor, Trunc and Nearest.
//   - Shl and ShrU, and Shr for I32. The count is less than the width. It is a vector, or a scalar constant above zero.
//   - Convert between I32 and any type, and between floats. If that widens the lanes, Instr.Lane says which half of A
//     it takes. If it narrows them, A and B are the halves. ExtendU is like Convert. No value may cause a trap.
type Program struct {
	ir.Program
	Lanes    int
	IsVector []bool // for each register
	// AddsToSums says that a gang that gives up must be undone.
	AddsToSums bool
}

// These operations exist only in a Program. A mask is a vector in which each lane has all bits set or none.
const (
	// Declare does nothing, but the value of Dst, which is also A, must be kept from here on.
	Declare ir.Op = ir.Return + 1 + iota
	// Splat fills Dst with the scalar A.
	Splat
	// AndNot is A without the bits of B.
	AndNot
	// MulLow multiplies the low halves of each 64-bit lane, as unsigned numbers.
	MulLow
	// Compare is the mask of a condition that is not negated. Its test is Equal or Less, or AtMost for floats.
	Compare
	// Blend takes A in the lanes of the mask Cond.X, and B in the others.
	Blend
	// Lesser takes the floats of A that are less than those of B, and otherwise those of B, even if they are NaN.
	Lesser
	// Greater is like Lesser.
	Greater
	// MaskBits is the scalar I32 that has a bit for each 32-bit lane of the mask A.
	MaskBits
	// LeastLane is the scalar I32 that is the least value in the vector A.
	LeastLane
	// LoadVector fills Dst with consecutive elements at A+Imm of the Window. Those of a Size below 4 become 32-bit
	// lanes, extended with zeros.
	LoadVector
	// LoadLane is the vector B, except that the lane Instr.Lane starts with the Size bytes at A+Imm of the Window. The
	// rest of that lane is undefined, and so are the other lanes if B is zero.
	LoadLane
	// StoreVector writes all of the vector B to A+Imm of the Window.
	StoreVector
	// LoadQuad is like LoadLane, but Instr.Lane numbers a quad, which it fills. That is the first if B is zero.
	LoadQuad
	// StoreQuad is like StoreVector, but writes only the quad Instr.Lane.
	StoreQuad
	// Zip fills each quad with the lanes of A and B in turn, from the half Instr.Lane of their quads.
	Zip
	// Shuffle fills each quad with two lanes of A's quad, and then two of B's. Each two bits of Imm number one.
	Shuffle
)

// A State holds the arguments and the results of a Program. The groups of items count from its first item.
type State struct {
	// Items is the number of items to run. It is a positive multiple of the lanes, and their rows have less than 2 GiB.
	Items uint32
	// Undo is zero, or has all bits set. In the latter case, the items subtract what they would add to the sums. A gang
	// always gives up at the same point, so running it again in that way removes its traces. What it has done to minima
	// and maxima may stay, because its items will do the same again.
	Undo uint32

	// Done is the number of items that have finished.
	Done uint32
	// LeastFuel is the least fuel that one of them has left.
	LeastFuel uint32
	// OpenLeastFuel is the same for the last group, if that is incomplete. Otherwise it is the limit.
	OpenLeastFuel uint32
	// GroupsLeastFuel is the sum over the complete groups of the least fuel that an item of each has left.
	GroupsLeastFuel uint64

	// Sizes has an argument for each window but the stack and the row: its size in bytes.
	Sizes [maxWindows]uint32
}

// These limits bound the time for a program, and the memory of a gang.
const (
	maxWindows = 1 << 8
	maxRowSize = 16 << 10
	maxCode    = 1 << 18
)

// Vectorize returns the form of p for gangs of some lanes, whose rows have the given size. The program must come from
// package specialize. The number of lanes is a power of two, from 4 to ir.GroupItems. Vectorize returns nil if the
// program or its rows are too large.
func Vectorize(p *ir.Program, lanes int, rowSize uint32) *Program {
	if rowSize > maxRowSize {
		return nil
	}
	g := newGang(p, lanes, rowSize)
	if !g.run() {
		return nil
	}
	return g.finish()
}
