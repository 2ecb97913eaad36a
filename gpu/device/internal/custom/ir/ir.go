// Package ir defines the typed form to which an own kernel is compiled, and from which every back end starts.
//
// A Program makes all checks of addresses, divisions and fuel itself, and no instruction has an undefined result. A
// back end that translates each instruction faithfully is therefore safe, and has the bits of the interpreter. A
// Program is immutable, and the package is safe for concurrent use.
//
// # Terms
//
//   - An own kernel is a function that a module brings. An item is one run of it, like a thread in CUDA.
//   - An item's row is the memory that receives its result.
//   - A command is one launch of a kernel for many items. A uniform is a value that all its items share.
//   - A cell is an integer to which all items can add, or of which they take the minimum or maximum.
//   - A window is one of the ranges of memory that an item can address.
//   - A fault is the end of an item by a failed check, like a trap in Wasm. Its site is the instruction that failed.
//   - Fuel counts the instructions of an item, and bounds its loops.
package ir

import (
	"fmt"
	"slices"
)

// A Type is the type of a register. Its value is its code in Wasm.
type Type uint8

// These are the types.
const (
	I32 Type = 0x7f
	I64 Type = 0x7e
	F32 Type = 0x7d
	F64 Type = 0x7c
)

// IsFloat reports whether t is F32 or F64.
func (t Type) IsFloat() bool { return t == F32 || t == F64 }

// Bits returns the width of t.
func (t Type) Bits() int {
	if t == I32 || t == F32 {
		return 32
	}
	return 64
}

// Integer returns the integer type that has the width of t.
func (t Type) Integer() Type {
	if t.Bits() == 32 {
		return I32
	}
	return I64
}

// SignBit returns the highest bit of t.
func (t Type) SignBit() uint64 { return 1 << (t.Bits() - 1) }

// String returns the type's name in Wasm.
func (t Type) String() string {
	if t < F64 || t > I32 {
		return fmt.Sprintf("type %#x", uint8(t))
	}
	return [...]string{"f64", "f32", "i64", "i32"}[t-F64]
}

// A Reg is an index into Program.Registers. Zero means no register.
type Reg int32

// A Register is a variable or a constant. No path reads a variable before it has assigned it.
type Register struct {
	Type    Type
	IsConst bool
	Bits    uint64 // a constant's value, extended with zeros
}

// An Op is the operation of an instruction. Unless its comment says otherwise, it assigns Dst from A, or from A and B,
// which all have one type, and it means what Wasm's instruction of that name means.
type Op uint8

// These are the operations. The result of a float operation may be any NaN where Wasm's is one.
const (
	Move    Op = iota + 1
	Item       // Dst is the item's number.
	Uniform    // Dst is the uniform with the index Imm.
	Add
	Sub
	Mul
	Div  // Signed integers have a divisor other than 0 and -1. If Imm is not 0, A is natural and has at most Imm bits.
	DivU // The divisor is not 0.
	Rem  // The divisor is neither 0 nor -1, and Imm is as for Div.
	RemU // The divisor is not 0.
	And
	Or
	Xor
	Shl
	Shr
	ShrU
	Rotl
	Rotr
	Clz
	Ctz
	Popcnt
	Sqrt
	Neg // Like Abs, it changes only the sign bit, even of a NaN.
	Abs
	Ceil
	Floor
	Trunc
	Nearest
	Min
	Max
	Canonical  // Dst is A, or the canonical NaN if A is a NaN.
	Convert    // Dst is the value of A, where integers are signed and wrap. A float fits the integer that it becomes.
	ExtendU    // Dst is the I32 A, extended with zeros.
	Bitcast    // Dst has the bits of A.
	Select     // Dst is A if the condition holds, and otherwise B.
	Load       // Dst is the Size bytes at A+Imm of the Window, extended with zeros.
	Store      // The Size bytes at A+Imm of the Window become the low bytes of B.
	Accumulate // Combines the I64 B into cell A of all lists, as Imm says: Sums, Minima or Maxima.
	Label      // Imm numbers the label.
	Loop       // A Loop is a Label that is the target of backward jumps. Those all precede its EndLoop.
	EndLoop    // An EndLoop does nothing.
	Jump       // If the condition holds, execution continues at label Imm.
	Stop       // If the condition holds, the item ends with the Fault Imm.
	Return     // The item ends, with the fuel A left. Every program ends with its only Return.
)

// A Test compares two registers of one type. It is false if one of them is a NaN.
type Test uint8

// These are the tests. Less and AtMost take integers as signed.
const (
	Always Test = iota
	Equal
	Less
	AtMost
	LessU
	AtMostU
)

// A Cond is the condition of an instruction. The zero value always holds.
type Cond struct {
	Test    Test
	Negated bool // never true with Always
	X, Y    Reg
}

// Not returns the opposite of a condition that compares something.
func (c Cond) Not() Cond {
	c.Negated = !c.Negated
	return c
}

// A Window is a range of memory that an item can address. An access is aligned to its size, except that one of 8 bytes
// is aligned only to 4.
type Window uint8

// These are the windows. Input i is the window Inputs+i.
const (
	Constants Window = iota
	Stack
	Row
	Inputs
)

// An Instr is one instruction.
type Instr struct {
	Op        Op
	Window    Window
	Size      uint8
	Lane      uint8 // only for the vectors of package spmd
	Dst, A, B Reg
	Cond      Cond
	Imm       uint32
}

// Sources returns the addresses of the fields that name the registers that in reads. Some may hold zero.
func (in *Instr) Sources() [4]*Reg { return [4]*Reg{&in.A, &in.B, &in.Cond.X, &in.Cond.Y} }

// These are the indices of the uniforms, which are the values that all items of a command share. All but the arguments
// have the type I32. The uniform of an argument that is an input holds its size in bytes.
const (
	RowSize    = iota // in bytes
	InputsSize        // in bytes, if the inputs are joined
	FuelLimit
	Sums // the number of cells that sum; Minima and Maxima count theirs likewise
	Minima
	Maxima
	FirstArgument
)

// A Program is a checked kernel, with every call inlined.
type Program struct {
	Name      string // the tenant's text, which no back end may use
	Arguments []Type
	Registers []Register
	Code      []Instr
	Labels    int
	Constants []byte // the contents of that window, in whole words
	StackSize uint32 // a multiple of 8
	Sites     []Site
	MostFuel  uint64 // bounds the fuel of an item; above every limit if the kernel may repeat an instruction
	Inputs    int    // the number of their windows
	KeepsRows bool   // The code does not clear the row.
	IsJoined  bool   // The program is that of a custom command, whose report has no Fuel.
}

// A Site is an instruction of the kernel's module, as reached through one chain of calls.
type Site struct {
	Offset int32 // in the module
	Caller int32 // the index of the call's site, or -1
}

// Clone returns a copy of p whose code and registers a pass may change.
func (p *Program) Clone() *Program {
	q := *p
	q.Code, q.Registers = slices.Clone(p.Code), slices.Clone(p.Registers)
	return &q
}

// NewRegister adds a register to a program that is being made.
func (p *Program) NewRegister(r Register) Reg {
	p.Registers = append(p.Registers, r)
	return Reg(len(p.Registers) - 1)
}

// TypeOf returns the type of a register.
func (p *Program) TypeOf(r Reg) Type { return p.Registers[r].Type }
