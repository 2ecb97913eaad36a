package kernel

// These are the indices of Custom's Params.
const (
	CustomFirstItem = iota
	CustomFuel
	CustomArguments
	CustomSums
	CustomMinima
	CustomMaxima
	customParams
)

// These are the limits of Custom. Sizes are in bytes.
const (
	MaxItemFuel   = 1 << 28
	MaxCustomCode = 1 << 20
	MaxArguments  = 64
	MaxRowSize    = 4 << 20
	MaxInputsSize = 3 << 30
	MaxCells      = 1 << 20
)

// ReportSize is the number of bytes that precede the cells in Custom's operand C.
const ReportSize = 16

// itemOverhead is the FLOP that starting an item costs.
const itemOverhead = 16

// CustomSpec is the row of Custom. Specs lacks it, because a device need not have this kernel, and because programs
// reach it through a Map instead of a builder.
var CustomSpec = Spec{Custom, "custom", "8", true, `Dst I32[M,N] = the rows of M items of an own kernel, whose inputs are A I32[K]
B I32 holds the arguments in 8 bytes each, and then the kernel's module of L bytes; see kernel-format.md. N and K may be 0, and Dst and A are then unused.
C I32 starts at a multiple of 8 bytes, and holds 64-bit integers: two of a report, then the sums, the minima and the maxima. The first becomes its unsigned maximum with (NOT item)·2^32 + site·2^8 + kind for each item that faults. The second becomes its unsigned maximum with the fuel of each item that finishes.
The kinds of fault are: 1 B holds no kernel with so many arguments, and only the report changes; 2 out of fuel; 3 unreachable; 4 bad read; 5 bad write; 6 misaligned; 7 division by zero; 8 integer overflow; 9 bad cell.
Params: 0 the number of the first item; 1 an item's limit of fuel; 2 the number of arguments; 3..5 the numbers of sums, minima and maxima, of which there are at most 2^20 together.
Cost: M·(limit + N + 16) FLOP; Dst and B once, C twice, and A once but at most M·limit bytes of it.`,
	"M??L", 0, customParams, false, custom}

// Cells returns the number of cells of a Custom command.
func (c *Command) Cells() uint64 {
	return u(c.Params[CustomSums]) + u(c.Params[CustomMinima]) + u(c.Params[CustomMaxima])
}

// ItemFLOP returns what one item of a Custom command costs.
func ItemFLOP(fuel, rowWords uint32) uint64 { return u(fuel) + u(rowWords) + itemOverhead }

// custom is the shape function of Custom, which runs an own kernel. Its cost follows from the limit of fuel for each
// item, because the kernel's code is not known here.
func custom(c *Command, f *footprint) string {
	if err := checkItems(c); err != "" {
		return err
	}
	if c.Cells() > MaxCells || c.C.Offset%8 != 0 {
		return "there may be at most 2^20 cells, and C must start at a multiple of 8 bytes"
	}
	fuel, arguments := c.Params[CustomFuel], u(c.Params[CustomArguments])
	rows, code, cells := u(c.M)*u(c.N), 2*arguments+(u(c.L)+3)/4, ReportSize/4+2*c.Cells()
	f.ops = [4]extent{writes(rows).as(I32), reads(u(c.K)).as(I32), reads(code).as(I32), writes(cells).as(I32)}
	f.flop = u(c.M) * ItemFLOP(fuel, c.N)
	f.moved = 4*(rows+code+2*cells) + min(4*u(c.K), u(c.M)*u(fuel))
	return ""
}

// checkItems checks the sizes that Custom and Launch share.
func checkItems(c *Command) string {
	switch fuel := c.Params[CustomFuel]; {
	case fuel == 0 || fuel > MaxItemFuel:
		return "the limit of fuel must be from 1 to 2^28"
	case u(c.Params[CustomFirstItem])+u(c.M) > 1<<32:
		return "the number of an item must be below 2^32"
	case c.N > MaxRowSize/4 || c.K > MaxInputsSize/4:
		return "a row may have at most 4 MiB, and the inputs 3 GiB"
	case c.L > MaxCustomCode || c.Params[CustomArguments] > MaxArguments:
		return "a kernel may have at most 1 MiB and 64 arguments"
	}
	return ""
}

// A Map asks for an own kernel to run once for each of some items. The host turns it into commands.
type Map struct {
	First, Items uint32
	// Rows is where the row of the first item starts. Its type does not matter, and it is unused if RowSize is zero.
	Rows    Operand
	RowSize uint32 // in bytes; a multiple of 4
	// KeepsRows says that the rows start with their contents, and not as zeros.
	KeepsRows bool
	// Cells holds the accumulators as int64: the sums, then the minima, then the maxima. The items update them.
	Cells                Operand
	Sums, Minima, Maxima uint32
	Arguments            []Argument
	// Fuel is the limit for each item. Zero lets the host find one, starting from Estimate, where it also stores it.
	Fuel, Estimate uint32
}

// CellCount returns the number of cells in all three lists.
func (m *Map) CellCount() uint64 { return u(m.Sums) + u(m.Minima) + u(m.Maxima) }

// An Argument is a number or an input of a Map. It has the layout of the guest's ABI.
type Argument struct {
	Type   ArgumentType
	Buffer Buffer // of an input
	Value  uint64 // the bits of a number, or the offset of an input, which is a multiple of 4
	Size   uint64 // of an input, in bytes
}

// An ArgumentType is the type of an Argument. The types of numbers have their codes in Wasm.
type ArgumentType uint32

// These are the types of arguments. A kernel gets an input as its address, which has the type i32.
const (
	I32Argument   ArgumentType = 0x7f
	I64Argument   ArgumentType = 0x7e
	F32Argument   ArgumentType = 0x7d
	F64Argument   ArgumentType = 0x7c
	InputArgument ArgumentType = 1
	// FixedArgument is added to the type of an integer that seldom changes. If it is 0 or 1, the device compiles the
	// kernel for that value.
	FixedArgument ArgumentType = 0x100
)

// String describes the type for an error message.
func (t ArgumentType) String() string {
	switch t {
	case I32Argument:
		return "a 32-bit integer"
	case I64Argument:
		return "a 64-bit integer"
	case F32Argument:
		return "a 32-bit float"
	case F64Argument:
		return "a 64-bit float"
	case InputArgument:
		return "an input"
	}
	return "of an unknown type"
}

// A MapRequest is a Map as the host function takes it. Its addresses are those of the guest's memory.
type MapRequest struct {
	Name, NameSize           uint32
	First, Items             uint32
	Rows                     Buffer
	RowSize                  uint32
	RowsOffset               uint64
	Cells                    Buffer
	Sums, Minima, Maxima     uint32
	CellsOffset              uint64
	Arguments, ArgumentCount uint32
	Fuel, Estimate           uint32
}
