package trial

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
)

// A numeric is an instruction that computes one value from one or two others.
type numeric struct {
	code     []byte
	result   ir.Type
	operands []ir.Type
	canTrap  bool
}

func typeOfLetter(letter byte) ir.Type {
	return map[byte]ir.Type{'i': ir.I32, 'I': ir.I64, 'f': ir.F32, 'F': ir.F64}[letter]
}

// numerics returns all numeric instructions of the format.
func numerics() (all []numeric) {
	// A signature has a letter for the result and for each operand. An exclamation mark says that it can trap.
	add := func(signature string, code ...byte) {
		n := numeric{code: code, result: typeOfLetter(signature[0])}
		for _, letter := range []byte(signature[1:]) {
			if n.canTrap = letter == '!'; !n.canTrap {
				n.operands = append(n.operands, typeOfLetter(letter))
			}
		}
		all = append(all, n)
	}
	opcode := byte(0x45)
	for _, run := range []struct {
		count     int
		signature string
	}{
		{1, "ii"}, {10, "iii"}, {1, "iI"}, {10, "iII"}, {6, "iff"}, {6, "iFF"},
		{3, "ii"}, {3, "iii"}, {4, "iii!"}, {8, "iii"}, {3, "II"}, {3, "III"}, {4, "III!"}, {8, "III"},
		{7, "ff"}, {7, "fff"}, {7, "FF"}, {7, "FFF"},
		{1, "iI"}, {2, "if!"}, {2, "iF!"}, {2, "Ii"}, {2, "If!"}, {2, "IF!"},
		{2, "fi"}, {2, "fI"}, {1, "fF"}, {2, "Fi"}, {2, "FI"}, {1, "Ff"},
		{1, "if"}, {1, "IF"}, {1, "fi"}, {1, "FI"}, {2, "ii"}, {3, "II"},
	} {
		for range run.count {
			add(run.signature, opcode)
			opcode++
		}
	}
	for i, signature := range []string{"if", "if", "iF", "iF", "If", "If", "IF", "IF"} {
		add(signature, Prefix, byte(i))
	}
	return all
}

// edgeCount is the number of edge values of each type, and edgeBits its logarithm.
const (
	edgeBits  = 5
	edgeCount = 1 << edgeBits
)

// edgeValues returns the bits of the values at which implementations tend to differ.
func edgeValues(t ir.Type) (values []uint64) {
	if !t.IsFloat() {
		top := t.SignBit()
		for _, n := range []uint64{
			1, 2, 3, 7, 31, 32, 64, 0x80, 0x8000, 1<<24 + 1, top - 1, 0x12345678_9abcdef1, top>>1 + top>>25 + 1,
		} {
			values = append(values, t.Wrap(n), t.Wrap(-n))
		}
		// The last three are near ties of a conversion to a float.
		return append(values, 0, top, t.Wrap(0xffff_ffff<<31), top+top>>24, top+top>>24+1, top+top>>53+1)
	}
	infinity, nan := t.Round(math.Inf(1)), ir.CanonicalNaN(t)
	values = []uint64{1, infinity - 1, infinity + 1, nan | t.SignBit() | 5, infinity & -infinity, infinity&-infinity - 1}
	for _, x := range []float64{0, 0.5, 1, 2.5, math.Pi, 1 << 31, 1 << 63, math.Inf(1)} {
		values = append(values, t.Round(x), t.Round(-x))
	}
	for _, x := range []float64{1 << 31, 1 << 32, 1 << 64} {
		values = append(values, t.Round(x)-1)
	}
	return append(values, t.Round(1<<32), t.Round(1<<64), t.Round(-1<<31)+1, t.Round(-1<<31-1), t.Round(-1<<63)+1,
		t.Round(1e-40), t.Round(-1.5))
}

// edgeTable returns the edge values of all types, in 8 bytes each.
func edgeTable() (table []byte) {
	for t := ir.F64; t <= ir.I32; t++ {
		for _, bits := range edgeValues(t)[:edgeCount] {
			table = binary.LittleEndian.AppendUint64(table, bits)
		}
	}
	return table
}

// loadEdge replaces the number on the stack with the edge value that its low bits select.
func (f *Function) loadEdge(t ir.Type) {
	f.I32(edgeCount-1).Op(I32And).I32(3).Op(I32Shl).Load(t, wasm.InputsAddress+uint32(t-ir.F64)*8*edgeCount)
}

// storeResult applies n to the edge values that the item's number selects, and stores the result in the row.
func (f *Function) storeResult(n numeric, offset uint32) {
	f.Op(LocalGet, 1)
	for i, t := range n.operands {
		f.Op(LocalGet, 0).I32(uint32(i * edgeBits)).Op(I32ShrU).loadEdge(t)
	}
	f.Code = append(f.Code, n.code...)
	f.Store(n.result, offset)
}

// EveryInstruction returns kernels that apply each numeric instruction to all pairs of edge values.
func EveryInstruction() []Case {
	const pairs, fuel = edgeCount * edgeCount, 1 << 14
	total, trapping := &Function{Params: []ir.Type{ir.I32, ir.I32}}, &Function{Params: []ir.Type{ir.I32, ir.I32}}
	var totals, traps uint32
	for _, n := range numerics() {
		if !n.canTrap {
			total.storeResult(n, 8*totals)
			totals++
			continue
		}
		// A trap ends its item, so each item tries one instruction, and then notes that it has got past that.
		trapping.Op(LocalGet, 0).I32(2*edgeBits).Op(I32ShrU).I32(traps).Op(I32Eq).Op(If, Void)
		trapping.storeResult(n, 0)
		trapping.Op(End)
		traps++
	}
	trapping.Op(LocalGet, 1).I32(1).Store(ir.I32, 8)
	encode := func(f *Function) []byte { return (&Module{Functions: []*Function{f}}).Encode() }
	return []Case{
		{Code: encode(total), Inputs: edgeTable(), Items: pairs, RowSize: 8 * totals, Fuel: fuel},
		{Code: encode(trapping), Inputs: edgeTable(), Items: traps * pairs, RowSize: 12, Fuel: fuel},
	}
}
