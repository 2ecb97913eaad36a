package specialize

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// maxFields is the most fields of a row that become variables. More would only be spilled.
const maxFields = 8

// A field is a part of the row that every access uses either whole or not at all.
type field struct {
	offset   uint32
	variable ir.Reg
	isStored bool
}

// promoteRow keeps the fields of a small row in variables, as LLVM's mem2reg does. The program then loads each field at
// its start, and stores it at its end. It changes nothing if an access has no constant position, or overlaps another.
func promoteRow(p *ir.Program, rowSize uint32) {
	// An access that no item can reach may lie anywhere, and must not become one that all make.
	isInvalid := func(f field) bool {
		return f.offset%4 != 0 || uint64(f.offset)+uint64(sizeOf(p, f.variable)) > uint64(rowSize)
	}
	fields, ok := findFields(p)
	if !ok || slices.ContainsFunc(fields, isInvalid) {
		return
	}
	zero := p.NewRegister(ir.Register{Type: ir.I32, IsConst: true})
	access := func(op ir.Op, f field) ir.Instr {
		return ir.Instr{Op: op, Window: ir.Row, Size: sizeOf(p, f.variable), A: zero, Imm: f.offset}
	}
	var code []ir.Instr
	for _, f := range fields {
		load := access(ir.Load, f)
		load.Dst = f.variable
		code = append(code, load)
	}
	for _, in := range p.Code {
		if in.Op == ir.Return {
			for _, f := range fields {
				if f.isStored {
					store := access(ir.Store, f)
					store.B = f.variable
					code = append(code, store)
				}
			}
		}
		if !usesRow(in) {
			code = append(code, in)
			continue
		}
		code = appendPromoted(code, p, in, fields)
	}
	p.Code = code
}

// appendPromoted appends what takes the place of an access to the row.
func appendPromoted(code []ir.Instr, p *ir.Program, in ir.Instr, fields []field) []ir.Instr {
	assign := func(to, from ir.Reg) {
		op := ir.Move
		if p.TypeOf(to) != p.TypeOf(from) {
			op = ir.Bitcast
		}
		code = append(code, ir.Instr{Op: op, Dst: to, A: from})
	}
	start := offsetOf(p, in)
	for i := range fields {
		switch f := &fields[i]; {
		case f.offset-start >= uint32(in.Size):
		case in.Op == ir.Load:
			assign(in.Dst, f.variable)
		case clears(p, in):
			f.isStored = true
			assign(f.variable, p.NewRegister(ir.Register{Type: p.TypeOf(f.variable), IsConst: true}))
		default:
			f.isStored = true
			assign(f.variable, in.B)
		}
	}
	return code
}

func usesRow(in ir.Instr) bool { return in.Size != 0 && in.Window == ir.Row }

func offsetOf(p *ir.Program, in ir.Instr) uint32 { return uint32(p.Registers[in.A].Bits) + in.Imm }

func sizeOf(p *ir.Program, r ir.Reg) uint8 { return uint8(p.TypeOf(r).Bits() / 8) }

// clears reports whether an access stores zeros in whole words. It may then cover several fields.
func clears(p *ir.Program, in ir.Instr) bool {
	return in.Op == ir.Store && in.Size >= 4 && p.Registers[in.B].IsConst && p.Registers[in.B].Bits == 0
}

// findFields returns the fields that cover all accesses to the row, with a new variable for each.
func findFields(p *ir.Program) (fields []field, ok bool) {
	// add reports whether a part of the row is a field, which it becomes if it overlaps none.
	add := func(offset uint32, t ir.Type) bool {
		size := uint32(t.Bits() / 8)
		i := slices.IndexFunc(fields, func(f field) bool {
			return f.offset < offset+size && offset < f.offset+uint32(sizeOf(p, f.variable))
		})
		if i >= 0 {
			return fields[i].offset == offset && p.TypeOf(fields[i].variable).Bits() == t.Bits()
		}
		fields = append(fields, field{offset: offset, variable: p.NewRegister(ir.Register{Type: t})})
		return len(fields) <= maxFields
	}
	var clearing []ir.Instr
	for _, in := range p.Code {
		value := max(in.Dst, in.B)
		switch {
		case !usesRow(in):
		case !p.Registers[in.A].IsConst:
			return nil, false
		case clears(p, in):
			clearing = append(clearing, in)
		case in.Size != sizeOf(p, value) || !add(offsetOf(p, in), p.TypeOf(value)):
			return nil, false
		}
	}
	for _, in := range clearing {
		offset := offsetOf(p, in)
		isOneField := in.Size == 8 && add(offset, ir.I64)
		if !isOneField && (!add(offset, ir.I32) || in.Size == 8 && !add(offset+4, ir.I32)) {
			return nil, false
		}
	}
	return fields, len(fields) <= maxFields
}
