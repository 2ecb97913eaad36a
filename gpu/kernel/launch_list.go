package kernel

// This file defines the lists of the host function launch, which mix Maps with other commands and can be repeated.

// These are the results of launch other than 0.
const (
	LaunchFailed = 1
	// LaunchFaulted, plus the number of earlier Maps in the list, says that an item of a Map has faulted.
	LaunchFaulted = 2
)

// These flags of a Copy move an operand on by its size in each repetition of a list. Only launch takes them.
const (
	AdvanceDst = 1 << 14
	AdvanceA   = 1 << 15
)

// MapCommand returns the command that stands for the MapRequest at an address.
func MapCommand(address uint32, keepsRows bool) Command {
	c := Command{Op: Launch, Params: [10]uint32{address}}
	if keepsRows {
		c.Flags = KeepRows
	}
	return c
}

// Advance turns a command of a list into that of one repetition, counted from 0.
func (c *Command) Advance(repetition uint64) {
	if c.Op != Copy {
		return
	}
	distance := mul(repetition, mul(4, u(c.M)*u(c.N)))
	if c.Flags&AdvanceDst != 0 {
		c.Dst.Offset = add(c.Dst.Offset, distance)
	}
	if c.Flags&AdvanceA != 0 {
		c.A.Offset = add(c.A.Offset, distance)
	}
	c.Flags &^= AdvanceDst | AdvanceA
}
