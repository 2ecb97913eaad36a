package kernel

import "iter"

// launchKinds is the index of the first of Launch's Params that Custom lacks.
const launchKinds = customParams

// KeepRows is the flag of a Launch whose rows start with their contents.
const KeepRows = 1 << 0

// These are the sizes that the commands of a launch have.
const (
	// LaunchReportSize is the number of bytes in Launch's operand C.
	LaunchReportSize = 32
	// InputsInCommand and NumbersInCommand say how much one Arguments command holds.
	InputsInCommand, NumbersInCommand = 3, 5
	// MaxLaunchCells keeps the number of a cell a positive i32.
	MaxLaunchCells = 1<<31 - 1
	// InputPage is the multiple of bytes at which an item sees each input.
	InputPage = 16 << 20
	// inputGap is the least number of bytes between two inputs, so that an item faults just beyond the end of one.
	inputGap = 64 << 10
	// GroupItems is the number of neighbouring items that are billed alike, as the threads of a warp take the same time.
	GroupItems = 32
)

// LaunchSpecs holds the rows of Arguments, Launch and Charge. Only the host issues them, because Launch alone is almost
// free.
var LaunchSpecs = [...]Spec{
	{Arguments, "arguments", "9", true, `Adds the inputs A, B and C, of M, N and K bytes, and L numbers to the next launch.
Only further such commands may come between them. An input without bytes is unused, and so are those after it.
Params: up to five numbers of 64 bits.
Cost: 128 bytes.`, "????", 0, 2 * NumbersInCommand, false, arguments},
	{Launch, "launch", "9", true, `Dst I32[M,N] = the rows of M items of the own kernel whose module of L bytes is B I32; see kernel-format.md. N may be 0, and Dst is then unused.
A I32 holds the sums, the minima and the maxima as 64-bit integers. C I32 holds a report of four such integers. Both start at a multiple of 8 bytes.
The report's first two integers change as for custom. The third grows by the fuel of the groups of items, and the fourth by 1. If the first is not 0 beforehand, the command does nothing.
K tells a profile which kernel this is.
Flags: 1 the rows start with their contents instead of zeros.
Params: 0..5 as for custom, with fewer than 2^31 cells; 6..9 two bits for each argument: 0 the next number, 1 the next input, 2 zero, 3 one.
Cost: 128 bytes. M·(limit + N + 16) may be at most 2^36.`, "M??L", KeepRows, launchKinds + 4, false, launch},
	{Charge, "charge", "9", true, `Does nothing, and costs what the launches before it have used. Dst I32[M] holds the last rows that they have written, so that a check can sample them. M may be 0, and Dst is then unused. K is that of the launches.
Params: 0..1 the FLOP; 2..3 the bytes.`, "?-?-", 0, 4, false, charge},
}

// IsOwn reports whether op serves own kernels.
func (op Op) IsOwn() bool { return op >= Custom && op <= Charge }

// An ArgumentKind says where a Launch finds one of its kernel's arguments.
type ArgumentKind uint8

// These are the kinds of arguments. A device compiles the kernel for the last two, which removes the branches on them.
const (
	NextNumber ArgumentKind = iota
	NextInput
	AlwaysZero
	AlwaysOne
)

// ArgumentKind returns the kind of a Launch's argument.
func (c *Command) ArgumentKind(i int) ArgumentKind {
	return ArgumentKind(c.Params[launchKinds+i/16] >> (i % 16 * 2) & 3)
}

// AddArgument appends an argument to a Launch.
func (c *Command) AddArgument(kind ArgumentKind) {
	i := c.Params[CustomArguments]
	c.Params[launchKinds+i/16] |= uint32(kind) << (i % 16 * 2)
	c.Params[CustomArguments]++
}

// InputSizes returns the bytes in the operands A, B and C of an Arguments command.
func (c *Command) InputSizes() [InputsInCommand]uint32 { return [...]uint32{c.M, c.N, c.K} }

// PagesOf returns the number of pages of InputPage bytes that an input takes of an item's addresses.
func PagesOf(size uint64) uint64 { return (size + inputGap + InputPage - 1) / InputPage }

// CallLen returns the number of commands in the first call of a list. A call is one command, or a Launch with its
// Arguments.
func CallLen(cmds []Command) int {
	n := 1
	for n < len(cmds) && cmds[n-1].Op == Arguments {
		n++
	}
	return n
}

// Calls yields the calls of a list, each with the index of its first command.
func Calls(cmds []Command) iter.Seq2[int, []Command] {
	return func(yield func(int, []Command) bool) {
		for i, n := 0, 0; i < len(cmds); i += n {
			if n = CallLen(cmds[i:]); !yield(i, cmds[i:i+n]) {
				return
			}
		}
	}
}

func arguments(c *Command, f *footprint) string {
	if c.L > NumbersInCommand || c.M == 0 && c.N > 0 || c.N == 0 && c.K > 0 || c.M == 0 && c.L == 0 {
		return "it must have up to five numbers, and inputs without a gap, or one of these"
	}
	for i, size := range c.InputSizes() {
		f.ops[1+i] = extent{words: (u(size) + 3) / 4, typ: I32, lacking: uint8(-size % 4)}
	}
	f.moved = Size
	return ""
}

func launch(c *Command, f *footprint) string {
	if err := checkItems(c); err != "" {
		return err
	}
	switch {
	case u(c.M)*ItemFLOP(c.Params[CustomFuel], c.N) > MaxFLOP:
		return "the items may use at most 2^36 units of fuel together"
	case c.Cells() > MaxLaunchCells || c.A.Offset%8 != 0 || c.C.Offset%8 != 0:
		return "there must be fewer than 2^31 cells, and A and C must start at a multiple of 8 bytes"
	}
	f.ops = [4]extent{
		writes(u(c.M) * u(c.N)).as(I32), writes(2 * c.Cells()).as(I32), reads((u(c.L) + 3) / 4).as(I32),
		writes(LaunchReportSize / 4).as(I32),
	}
	f.moved = Size
	return ""
}

// NewCharge returns the Charge of a cost, after launches with a tag whose last rows have so many words.
func NewCharge(cost Cost, rows Operand, words, tag uint32) Command {
	return Command{Op: Charge, Dst: rows, M: words, K: tag, Params: [10]uint32{
		uint32(cost.FLOP), uint32(cost.FLOP >> 32), uint32(cost.Bytes), uint32(cost.Bytes >> 32),
	}}
}

func charge(c *Command, f *footprint) string {
	f.ops[0] = reads(u(c.M)).as(I32)
	f.flop, f.moved = c.Number(0), max(c.Number(1), 1)
	return ""
}

// Number returns the 64 bits in a pair of Params.
func (c *Command) Number(i int) uint64 { return u(c.Params[2*i]) | u(c.Params[2*i+1])<<32 }

// endsCall reports whether command i of a list is a Launch, or stands where one is needed.
func endsCall(cmds []Command, i int) bool {
	if cmds[i].Op == Arguments {
		return i == len(cmds)-1
	}
	return cmds[i].Op == Launch || i > 0 && cmds[i-1].Op == Arguments
}

// checkCall validates a Launch together with the Arguments that precede it in a list. Each of them has passed Check.
func (k *Checker) checkCall(list []Command) error {
	last := &list[len(list)-1]
	if last.Op != Launch {
		return invalidf(Find(Arguments), "a launch must follow")
	}
	written := k.Spans(last)
	var counts [2]int
	var pages uint64
	for i := len(list) - 2; i >= 0 && list[i].Op == Arguments; i-- {
		counts[NextNumber] += int(list[i].L)
		for j, size := range list[i].InputSizes() {
			if size == 0 {
				break
			}
			counts[NextInput]++
			pages += PagesOf(u(size))
			o := list[i].operands()[1+j]
			for w, span := range &written {
				if span.Written && span.Buffer == o.Buffer && span.Start < o.Offset+u(size) && o.Offset < span.End {
					return invalidf(Find(Launch), "%s overlaps an input", operandName[w])
				}
			}
		}
	}
	if pages > MaxInputsSize/InputPage {
		return invalidf(Find(Launch), "the inputs take more than 3 GiB of addresses")
	}
	if counts != last.countArguments() {
		return invalidf(Find(Launch), "it does not take %d numbers and %d inputs", counts[NextNumber], counts[NextInput])
	}
	return nil
}

// countArguments returns how many numbers and inputs a Launch takes.
func (c *Command) countArguments() (counts [2]int) {
	for i := range int(c.Params[CustomArguments]) {
		if kind := c.ArgumentKind(i); kind <= NextInput {
			counts[kind]++
		}
	}
	return counts
}
