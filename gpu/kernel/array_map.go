package kernel

import (
	"encoding/binary"
	"math"
	"unsafe"
)

// These are the opcodes of ArrayMap. They are permanent.
const (
	MapSelect Opcode = 1
	MapDup    Opcode = 2
	MapIndex  Opcode = 3

	// The number of an input is added to these.
	MapLoad   Opcode = 4
	MapLoadAt Opcode = 8

	// A DType is added to these.
	MapCast     Opcode = 0x10
	mapByte     Opcode = 0x20
	mapWord     Opcode = 0x30
	MapConstant Opcode = 0x40

	// A Function is added to these.
	MapUnary  Opcode = 0x60
	MapBinary Opcode = 0x80
)

// These binary functions exist only in ArrayMap.
const (
	Modulo Function = comparisonEnd + iota
	BitAnd
	BitOr
	BitXor
	ShiftLeft
	ShiftRight
	Angle
)

// IsComparison reports whether a binary function gives 1 or 0.
func IsComparison(f Function) bool { return f >= Equal && f < comparisonEnd }

// StrideFlag returns the flag by which ArrayMap has a stride of an operand, of which Dst is 0, along an axis.
func StrideFlag(operand, axis int) uint16 { return 1 << (4*operand + axis) }

// AppendStrides appends those strides of an operand that a program must give, and returns their flags too.
func AppendStrides(code []byte, operand int, lengths, strides *[4]uint32) (_ []byte, flags uint16) {
	packed := uint32(1)
	for axis := len(lengths) - 1; axis >= 0; axis-- {
		if lengths[axis] == 1 {
			continue
		}
		if strides[axis] != packed {
			flags |= StrideFlag(operand, axis)
		}
		if strides[axis] != 0 {
			packed = strides[axis] * lengths[axis]
		}
	}
	for axis, stride := range strides {
		if flags&StrideFlag(operand, axis) != 0 {
			code = binary.AppendUvarint(code, u(stride))
		}
	}
	return code, flags
}

// AppendLoad appends the instruction that pushes an element of an input, of which A is 0.
func AppendLoad(code []byte, input, offset int) []byte {
	if offset == 0 {
		return append(code, MapLoad+Opcode(input))
	}
	return binary.AppendUvarint(append(code, MapLoadAt+Opcode(input)), uint64(offset))
}

// AppendConstant appends the shortest instruction that pushes a constant of a register type. The value has the bits of
// that type.
func AppendConstant(code []byte, t DType, value uint64) []byte {
	for _, base := range [...]Opcode{mapByte, mapWord} {
		short := uint32(value)
		switch {
		case t == F64 && base == mapWord:
			short = math.Float32bits(float32(math.Float64frombits(value)))
		case t == F64:
			short = smallInteger(math.Float64frombits(value))
		case t == F32 && base == mapByte:
			short = smallInteger(float64(math.Float32frombits(short)))
		}
		if expandConstant(base, t, uint64(short)) != value {
			continue
		}
		if base == mapByte {
			return append(code, base+Opcode(t), byte(short))
		}
		return binary.LittleEndian.AppendUint32(append(code, base+Opcode(t)), short)
	}
	return binary.LittleEndian.AppendUint64(append(code, MapConstant+Opcode(t)), value)
}

// smallInteger rounds x to an int8, or returns zero if it does not fit.
func smallInteger(x float64) uint32 {
	if math.Abs(x) <= math.MaxInt8 {
		return uint32(int8(x))
	}
	return 0
}

// expandConstant returns the bits in type t of the bytes that follow a constant's opcode.
func expandConstant(base Opcode, t DType, raw uint64) uint64 {
	value := raw
	switch {
	case base == mapByte && t == F64:
		return math.Float64bits(float64(int8(raw)))
	case base == mapByte && t == F32:
		return u(math.Float32bits(float32(int8(raw))))
	case base == mapByte:
		value = uint64(int8(raw))
	case base == mapWord && t == F64:
		return math.Float64bits(float64(math.Float32frombits(uint32(raw))))
	case base == mapWord:
		value = uint64(int32(raw))
	}
	if t.ElementSize() == 4 {
		return u(uint32(value))
	}
	return value
}

// A MapStep is a decoded instruction of ArrayMap.
type MapStep struct {
	// Op is an opcode without its addend. Every load is a MapLoad, and every constant a MapConstant.
	Op Opcode
	// Arg is the addend: an input, a type or a function.
	Arg uint8
	// Type is the register type of the last operand, or of the result if there is no operand.
	Type DType
	// Value holds the bits of a constant, or the offset of a load or an index.
	Value uint64
}

// A MapProgram is a decoded ArrayMap command.
type MapProgram struct {
	Lengths [4]uint32
	// Strides holds the strides of Dst, A, B and C in elements.
	Strides [4][4]uint32
	// Offset is the position of Dst's first element.
	Offset uint64
	// FLOP is the cost of one element. Float64FLOP is the part of it that is arithmetic in F64.
	FLOP, Float64FLOP uint64

	steps [MaxProgram]MapStep
	count int
	// These hold the number of loads and the largest offset of each input.
	loads, offsets [3]uint64
}

// Steps returns the instructions.
func (p *MapProgram) Steps() []MapStep { return p.steps[:p.count] }

// A mapReader reads the bytes of a program. It reads zeros beyond their end, and notes that.
type mapReader struct {
	rest      []byte
	isInvalid bool
}

func (r *mapReader) fixed(size int) (value uint64) {
	if size > len(r.rest) {
		r.rest, r.isInvalid = nil, true
		return 0
	}
	for i, b := range r.rest[:size] {
		value |= uint64(b) << (8 * i)
	}
	r.rest = r.rest[size:]
	return value
}

func (r *mapReader) number() uint64 {
	value, size := binary.Uvarint(r.rest)
	if size <= 0 || size > binary.MaxVarintLen32 || value > math.MaxUint32 {
		r.rest, r.isInvalid = nil, true
		return 0
	}
	r.rest = r.rest[size:]
	return value
}

// Decode fills p from an ArrayMap command, and returns why that is invalid, or "". It does not allocate.
func (p *MapProgram) Decode(c *Command) string {
	// Every supported platform is little-endian.
	r := mapReader{rest: (*[MaxProgram]byte)(unsafe.Pointer(&c.Params))[:]}
	p.Lengths = [4]uint32{c.M, c.N, c.K, c.L}
	p.count, p.Offset, p.FLOP, p.Float64FLOP = 0, 0, 0, 0
	p.loads, p.offsets = [3]uint64{}, [3]uint64{}
	for operand := range p.Strides {
		p.decodeStrides(&r, c.Flags, operand)
	}
	if c.Dst.Type.ElementSize() < 4 {
		p.Offset = r.number()
	}
	if err := p.decodeSteps(&r, c); err != "" {
		return err
	}
	for _, b := range r.rest {
		r.isInvalid = r.isInvalid || b != 0
	}
	if r.isInvalid {
		return "the program has more than 40 bytes, has a number of 2^32 or more, or continues after a zero byte"
	}
	return ""
}

func (p *MapProgram) decodeStrides(r *mapReader, flags uint16, operand int) {
	strides := &p.Strides[operand]
	for axis := range strides {
		if flags&StrideFlag(operand, axis) != 0 {
			strides[axis] = uint32(r.number())
		}
	}
	packed := uint64(1)
	for axis := len(strides) - 1; axis >= 0; axis-- {
		if flags&StrideFlag(operand, axis) == 0 {
			strides[axis] = uint32(packed)
			r.isInvalid = r.isInvalid || packed > math.MaxUint32
		}
		if strides[axis] != 0 {
			packed = u(strides[axis]) * u(p.Lengths[axis])
		}
	}
}

// decodeSteps reads the instructions, and follows the types on the stack.
func (p *MapProgram) decodeSteps(r *mapReader, c *Command) string {
	var stack [MaxStack]DType
	depth := 0
	for len(r.rest) > 0 && r.rest[0] != 0 {
		s := p.decodeStep(r, c)
		operands := s.Operands()
		if depth < operands || depth-operands == MaxStack {
			return "the stack has too few values for an instruction, or more than 4"
		}
		if operands > 0 {
			s.Type = stack[depth-1]
		}
		if !s.accepts(stack[depth-operands : depth]) {
			return "the program has an unknown instruction, or one that does not take the types on the stack"
		}
		if s.Op != MapDup {
			depth -= operands
		} else if depth == MaxStack {
			return "the stack has too few values for an instruction, or more than 4"
		}
		stack[depth] = s.Result()
		depth++
		p.steps[p.count] = s
		p.count++
		p.FLOP += s.FLOP()
		if s.Op != MapSelect && (s.Type == F64 || s.Result() == F64) {
			p.Float64FLOP += s.FLOP()
		}
	}
	if depth != 1 || stack[0] != c.Dst.Type.Register() {
		return "the program must leave one value of Dst's register type"
	}
	return ""
}

// decodeStep reads one instruction. It sets the type only if the instruction has no operands.
func (p *MapProgram) decodeStep(r *mapReader, c *Command) MapStep {
	const input, lowBits = 3, 15
	switch op := Opcode(r.fixed(1)); {
	case op >= MapUnary:
		return MapStep{Op: op &^ 31, Arg: op & 31}
	case op >= mapByte && op < MapConstant+lowBits:
		base, t := op&^lowBits, DType(op&lowBits)
		raw := r.fixed([...]int{1, 4, 8}[(base-mapByte)/16])
		return MapStep{Op: MapConstant, Type: t, Value: expandConstant(base, t, raw)}
	case op&^lowBits == MapCast:
		return MapStep{Op: MapCast, Arg: op & lowBits}
	case op >= MapLoad && op < MapLoadAt+input && op&input != input:
		s := MapStep{Op: MapLoad, Arg: op & input}
		s.Type = c.operands()[1+s.Arg].Type.Register()
		if op >= MapLoadAt {
			s.Value = r.number()
		}
		p.loads[s.Arg]++
		p.offsets[s.Arg] = max(p.offsets[s.Arg], s.Value)
		return s
	case op == MapIndex:
		return MapStep{Op: op, Type: I64, Value: r.number()}
	case op == MapSelect || op == MapDup:
		return MapStep{Op: op}
	}
	return MapStep{}
}

// Operands returns how many values s reads from the stack.
func (s MapStep) Operands() int {
	switch s.Op {
	case MapDup, MapCast, MapUnary:
		return 1
	case MapBinary:
		return 2
	case MapSelect:
		return 3
	}
	return 0
}

// accepts reports whether s is an instruction for operands of the given types.
func (s MapStep) accepts(operands []DType) bool {
	const unaryFunctions = 1<<Neg | 1<<Abs | 1<<Sqrt | 1<<Exp | 1<<Log | 1<<Sin | 1<<Cos | 1<<Tanh | 1<<Sigmoid |
		1<<Floor | 1<<Ceil | 1<<Round | 1<<Sign
	f := Function(s.Arg)
	switch s.Op {
	case MapLoad, MapConstant, MapIndex, MapDup:
		return s.Type.isRegister()
	case MapCast:
		return DType(s.Arg).ElementSize() != 0
	case MapSelect:
		return operands[0] == I32 && operands[1] == s.Type
	case MapUnary:
		return s.Type.IsFloat() && unaryFunctions&(uint32(1)<<f) != 0 || s.Type == F32 && f == Erf
	case MapBinary:
		return operands[0] == s.Type && f > 0 && f != PReLU &&
			(f <= Modulo || f < Angle && !s.Type.IsFloat() || f == Angle && s.Type == F64)
	}
	return false
}

// Result returns the register type of the value that s pushes.
func (s MapStep) Result() DType {
	switch {
	case s.Op == MapCast:
		return DType(s.Arg).Register()
	case s.Op == MapBinary && IsComparison(Function(s.Arg)):
		return I32
	}
	return s.Type
}

// FLOP returns what s costs for one element.
func (s MapStep) FLOP() uint64 {
	const division, remainder = 8, 64
	switch f := Function(s.Arg); {
	case s.Op == MapUnary && f >= Exp && f <= Erf:
		return ExpFLOP
	case s.Op == MapBinary && f == Angle:
		return 2 * ExpFLOP
	case s.Op == MapBinary && (f == Modulo || f == Over && !s.Type.IsFloat()):
		return remainder
	case s.Op == MapUnary && f == Sqrt, s.Op == MapBinary && f == Over:
		return division
	case s.Op == MapDup || s.Operands() == 0:
		return 0
	}
	return 1
}

// arrayMap counts the arithmetic that is not in F64 at its own price, even if the command has the rate of F64.
func arrayMap(c *Command, f *footprint) string {
	var p MapProgram
	if err := p.Decode(c); err != "" {
		return err
	}
	if !isRowMajor(p.Lengths, p.Strides[0]) {
		return "the elements of Dst must lie in row-major order without overlap"
	}
	span, n := reach(p.Lengths[:], p.Strides[0][:])
	f.ops[0] = typed(add(span, p.Offset), c.Dst.Type).written()
	f.moved = min(f.ops[0].size(), mul(accessBytes, n))
	f.flop = mul(n, p.FLOP)
	if p.Float64FLOP > 0 {
		f.flop = mul(n, p.Float64FLOP+(p.FLOP-p.Float64FLOP)/Float64Slowdown)
	}
	all := c.operands()
	for i, o := range all[1:] {
		if p.loads[i] == 0 {
			continue
		}
		span, count := reach(p.Lengths[:], p.Strides[1+i][:])
		f.ops[1+i] = typed(add(span, p.offsets[i]), o.Type)
		f.moved = add(f.moved, min(f.ops[1+i].size(), prod(accessBytes, count, p.loads[i])))
		if o.Buffer == c.Dst.Buffer && o.Offset == c.Dst.Offset && o.Buffer != 0 && !p.isInPlace(c, i) {
			return "an input that starts where Dst does must have its size, strides and offset"
		}
	}
	return checkAlignment(c, f)
}

func isRowMajor(lengths, strides [4]uint32) bool {
	inner := uint64(1)
	for axis := len(lengths) - 1; axis >= 0; axis-- {
		if lengths[axis] == 1 {
			continue
		}
		if u(strides[axis]) < inner {
			return false
		}
		inner = add(inner, u(lengths[axis]-1)*u(strides[axis]))
	}
	return true
}

// isInPlace reports whether each element reads from an input only the bytes that it writes.
func (p *MapProgram) isInPlace(c *Command, input int) bool {
	for axis, n := range p.Lengths {
		if n > 1 && p.Strides[1+input][axis] != p.Strides[0][axis] {
			return false
		}
	}
	for _, s := range p.Steps() {
		if s.Op == MapLoad && int(s.Arg) == input && s.Value != p.Offset {
			return false
		}
	}
	return c.operands()[1+input].Type.ElementSize() == c.Dst.Type.ElementSize()
}
