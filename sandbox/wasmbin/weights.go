package wasmbin

// A weight assigns a fuel cost to a range of opcodes. One unit of fuel is about a nanosecond of guest time on an
// ordinary CPU. Instructions that compile to no machine code are free.
type weight struct {
	from, to byte
	fuel     uint8
}

func weigh(spans []weight) (t [256]uint8) {
	for _, s := range spans {
		for c := int(s.from); c <= int(s.to); c++ {
			t[c] = s.fuel
		}
	}
	return t
}

// These tables give the fuel cost of each opcode. Later opcode ranges override earlier ones. Any change to a cost
// requires incrementing Version.
var (
	plainFuel = weigh([]weight{
		{0x00, 0xff, 1},
		{0x01, 0x02, 0},  // nop, block
		{0x05, 0x05, 0},  // else
		{0x0b, 0x0b, 0},  // end
		{0x0e, 0x0e, 3},  // br_table
		{0x10, 0x10, 3},  // call
		{0x11, 0x11, 6},  // call_indirect
		{0x1a, 0x1a, 0},  // drop
		{0x20, 0x22, 0},  // local.get, local.set, local.tee
		{0x25, 0x26, 2},  // table.get, table.set
		{0x41, 0x44, 0},  // constants
		{0x6d, 0x70, 6},  // i32 division
		{0x7f, 0x82, 10}, // i64 division
		{0x91, 0x91, 5},  // f32.sqrt
		{0x95, 0x95, 4},  // f32.div
		{0x98, 0x98, 2},  // f32.copysign
		{0x9f, 0x9f, 7},  // f64.sqrt
		{0xa3, 0xa3, 5},  // f64.div
		{0xa6, 0xa6, 2},  // f64.copysign
		{0xa8, 0xab, 2},  // f32, f64 to i32
		{0xae, 0xb1, 2},  // f32, f64 to i64
	})
	miscFuel = weigh([]weight{
		{0x00, 0x07, 3},  // saturating conversions
		{0x08, 0x0e, 16}, // memory.init to table.copy, plus the size-dependent cost
		{0x0f, 0x0f, 64}, // table.grow, plus the size-dependent cost
		{0x10, 0x10, 1},  // table.size
		{0x11, 0x11, 16}, // table.fill, plus the size-dependent cost
	})
	vectorFuel = weigh([]weight{
		{0x00, 0xff, 1},
		{0xd5, 0xd5, 4}, // i64x2.mul
		{0xe3, 0xe3, 6}, // f32x4.sqrt
		{0xe7, 0xe7, 5}, // f32x4.div
		{0xef, 0xef, 9}, // f64x2.sqrt
		{0xf3, 0xf3, 7}, // f64x2.div
		{0xf8, 0xff, 2}, // conversions
		{0x5e, 0x5f, 2}, // demote, promote
	})
)

// These constants set the size-dependent fuel costs, which are charged in addition to an instruction's fixed cost.
const (
	bytesShift   = 4    // memory.fill, memory.copy and memory.init cost one unit of fuel per 16 bytes
	entriesShift = 1    // table.fill, table.copy, table.init and table.grow cost one unit of fuel per 2 entries
	growWeight   = 500  // fuel charged for each memory.grow instruction
	pageWeight   = 4096 // fuel charged per page that memory.grow requests, even if the request fails
)

// fuel returns the fixed cost of the instruction, excluding size-dependent costs.
func (in *instr) fuel() int64 {
	switch {
	case in.code == opMemoryGrow:
		return 0 // The helper function that replaces memory.grow charges the fuel.
	case in.code>>8 == opMisc:
		return int64(miscFuel[in.code&0xff])
	case in.code>>8 == opVector:
		return int64(vectorFuel[in.code&0xff])
	}
	return int64(plainFuel[in.code])
}
