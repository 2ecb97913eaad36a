package wasmbin

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
)

// A typedSpan gives the operand and result types of a range of opcodes, one letter each: i is i32, I is i64, f is
// f32, F is f64 and v is v128.
type typedSpan struct {
	from, to   int
	takes, got string
}

var typedOps = []typedSpan{
	{0x45, 0x45, "i", "i"}, {0x46, 0x4f, "ii", "i"}, {0x50, 0x50, "I", "i"}, {0x51, 0x5a, "II", "i"},
	{0x5b, 0x60, "ff", "i"}, {0x61, 0x66, "FF", "i"}, {0x67, 0x69, "i", "i"}, {0x6a, 0x78, "ii", "i"},
	{0x79, 0x7b, "I", "I"}, {0x7c, 0x8a, "II", "I"}, {0x8b, 0x91, "f", "f"}, {0x92, 0x98, "ff", "f"},
	{0x99, 0x9f, "F", "F"}, {0xa0, 0xa6, "FF", "F"}, {0xa7, 0xa7, "I", "i"}, {0xa8, 0xa9, "f", "i"},
	{0xaa, 0xab, "F", "i"}, {0xac, 0xad, "i", "I"}, {0xae, 0xaf, "f", "I"}, {0xb0, 0xb1, "F", "I"},
	{0xb2, 0xb3, "i", "f"}, {0xb4, 0xb5, "I", "f"}, {0xb6, 0xb6, "F", "f"}, {0xb7, 0xb8, "i", "F"},
	{0xb9, 0xba, "I", "F"}, {0xbb, 0xbb, "f", "F"}, {0xbc, 0xbc, "f", "i"}, {0xbd, 0xbd, "F", "I"},
	{0xbe, 0xbe, "i", "f"}, {0xbf, 0xbf, "I", "F"}, {0xc0, 0xc1, "i", "i"}, {0xc2, 0xc4, "I", "I"},
	{0xfc00, 0xfc01, "f", "i"}, {0xfc02, 0xfc03, "F", "i"}, {0xfc04, 0xfc05, "f", "I"}, {0xfc06, 0xfc07, "F", "I"},
	{0xfd0d, 0xfd0e, "vv", "v"}, {0xfd0f, 0xfd11, "i", "v"}, {0xfd12, 0xfd12, "I", "v"}, {0xfd13, 0xfd13, "f", "v"},
	{0xfd14, 0xfd14, "F", "v"}, {0xfd15, 0xfd16, "v", "i"}, {0xfd17, 0xfd17, "vi", "v"}, {0xfd18, 0xfd19, "v", "i"},
	{0xfd1a, 0xfd1a, "vi", "v"}, {0xfd1b, 0xfd1b, "v", "i"}, {0xfd1c, 0xfd1c, "vi", "v"}, {0xfd1d, 0xfd1d, "v", "I"},
	{0xfd1e, 0xfd1e, "vI", "v"}, {0xfd1f, 0xfd1f, "v", "f"}, {0xfd20, 0xfd20, "vf", "v"}, {0xfd21, 0xfd21, "v", "F"},
	{0xfd22, 0xfd22, "vF", "v"}, {0xfd52, 0xfd52, "vvv", "v"}, {0xfd53, 0xfd53, "v", "i"}, {0xfd63, 0xfd64, "v", "i"},
	{0xfd6b, 0xfd6d, "vi", "v"}, {0xfd83, 0xfd84, "v", "i"}, {0xfd8b, 0xfd8d, "vi", "v"}, {0xfda3, 0xfda4, "v", "i"},
	{0xfdab, 0xfdad, "vi", "v"}, {0xfdc3, 0xfdc4, "v", "i"}, {0xfdcb, 0xfdcd, "vi", "v"},
	{0xfd23, 0xfdff, "", "v"}, // the operand count comes from vectorOps
}

// typesOf returns the operand and result types of an instruction, if typedOps covers it.
func typesOf(code int) (takes, makes string, ok bool) {
	o := plainOps[code&0xff]
	switch code >> 8 {
	case opMisc:
		o = miscOps[code&0xff]
	case opVector:
		o = vectorOps[code&0xff]
	}
	if o.imm != none && o.imm != lane && code != 0xfd0d {
		return "", "", false
	}
	for _, s := range typedOps {
		if code >= s.from && code <= s.to {
			if s.takes == "" {
				return "vv"[:1-o.stackEffect], s.got, true
			}
			return s.takes, s.got, true
		}
	}
	return "", "", false
}

// typed holds the type byte and the load and store instructions for each type letter.
var typed = map[byte]struct {
	typ         byte
	load, store string
}{
	'i': {0x7f, "\x28\x00", "\x36\x00"}, 'I': {0x7e, "\x29\x00", "\x37\x00"},
	'f': {0x7d, "\x2a\x00", "\x38\x00"}, 'F': {0x7c, "\x2b\x00", "\x39\x00"},
	'v': {0x7b, "\xfd\x00\x00", "\xfd\x0b\x00"},
}

const liveValues = 24 // live values per type; more than a CPU has registers

// underPressure returns a module that executes one instruction under high register pressure, with many live values.
// The module also passes the operands to a function call, which forces the compiler to move them to other
// registers.
func underPressure(code int, takes, makes string, r *rand.Rand, values []byte) []byte {
	own := takes[:1]
	kinds := own + strings.Replace("iIfFv", own, "", 1) // the first operand's type comes first
	var locals, params, c []byte
	first := map[byte]int{}
	for n, k := range []byte(kinds) {
		first[k] = n * liveValues
		locals = cat(locals, liveValues, []byte{typed[k].typ})
		params = append(params, typed[k].typ, typed[k].typ)
		for i := range liveValues {
			c = cat(c, i32c(0), typed[k].load, 16*i, "\x21", first[k]+i)
		}
	}
	for n := range 2 * liveValues {
		c = append(c, i32c(0)...)
		args := make([]int, len(params))
		for i := range args {
			args[i] = first[kinds[i/2]] + r.IntN(liveValues)
		}
		for i, k := range []byte(takes) {
			x := first[k] + r.IntN(liveValues)
			args[2*strings.IndexByte(kinds, k)+i%2] = x
			c = cat(c, "\x20", x)
		}
		c = append(c, encoded(code, r)...)
		c = cat(c, typed[makes[0]].store, 4096+16*n)
		for _, x := range args {
			c = cat(c, "\x20", x)
		}
		c = append(c, "\x10\x01"...)
	}
	body := cat(len(kinds), locals, c, "\x0b")
	return file(sec(1, 2, "\x60\x00\x00", "\x60", len(params), params, "\x00"), sec(3, 2, "\x00\x01"),
		sec(5, "\x01\x00\x01"),
		sec(7, 2, name("_start"), "\x00\x00", name("memory"), "\x02\x00"), sec(10, 2, len(body), body, "\x02\x00\x0b"),
		sec(11, 1, "\x00\x41\x00\x0b", len(values), values))
}

// encoded returns an instruction's opcode followed by random immediates.
func encoded(code int, r *rand.Rand) []byte {
	if code < 0x100 {
		return []byte{byte(code)}
	}
	op := cat([]byte{byte(code >> 8)}, code&0xff)
	switch {
	case code == 0xfd0d:
		for range 16 {
			op = append(op, byte(r.IntN(32)))
		}
	case code >= 0xfd15 && code <= 0xfd22:
		op = append(op, byte(r.IntN(2)))
	}
	return op
}

// operandValues returns random operands. If the mild flag is true, it avoids NaNs and infinities, which can trap.
func operandValues(r *rand.Rand, mild bool) []byte {
	out := make([]byte, 0, 16*liveValues)
	for range liveValues {
		for range 2 {
			x := r.NormFloat64() * 1e4
			switch {
			case mild:
				out = binary.LittleEndian.AppendUint32(out, math.Float32bits(float32(x)))
				out = binary.LittleEndian.AppendUint32(out, uint32(math.Float64bits(x)>>32))
			case r.IntN(4) == 0:
				out = binary.LittleEndian.AppendUint64(out, []uint64{
					0, 1 << 63, 0x7ff0000000000000, 0x7f8000007f800000, 0xffc00001ffc00001, 0xfff8000000000001,
				}[r.IntN(6)])
			default:
				out = binary.LittleEndian.AppendUint64(out, r.Uint64())
			}
		}
	}
	return out
}

// checkRegisterPressure compares the compiler with the interpreter when an instruction's operands do not all fit in
// registers.
func checkRegisterPressure(t *testing.T, compiler, interpreter *harness, code int, seed uint64) {
	takes, makes, ok := typesOf(code)
	if !ok {
		return
	}
	r := rand.New(rand.NewPCG(seed, uint64(code)))
	out := rewrite(t, underPressure(code, takes, makes, r, operandValues(r, seed%2 == 0)))
	a, b := compiler.run(t, out), interpreter.run(t, out)
	if a.memory != b.memory || firstOf(a.err) != firstOf(b.err) {
		t.Errorf("instruction %x, seed %d: compiled %+v, interpreted %+v", code, seed, a, b)
	}
}

func FuzzCrowded(f *testing.F) {
	compiler, interpreter := newHarness(f, false), newHarness(f, true)
	f.Add(uint16(opCopysign32), uint64(0))
	f.Add(uint16(opCopysign64), uint64(0))
	f.Fuzz(func(t *testing.T, code uint16, seed uint64) {
		checkRegisterPressure(t, compiler, interpreter, int(code), seed)
	})
}
