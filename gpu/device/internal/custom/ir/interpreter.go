package ir

import "encoding/binary"

// A Batch is a range of a command's items, with the memory that they use.
type Batch struct {
	First, Items uint32
	// LastItem is the last item of the whole command, which makes checks of its numbers needless. It may be zero.
	LastItem uint32
	Uniforms []uint64
	Rows     []byte // receives the results: Uniforms[RowSize] bytes for each item, from item First on
	Inputs   [][]byte
	Cells    []int64 // No other batch may use these at the same time.
	Report   *Report
	// Stop ends the batch early when it is closed. The results are then undefined. It may be nil.
	Stop <-chan struct{}
}

// IsStopped reports whether b.Stop is closed.
func (b *Batch) IsStopped() bool {
	select {
	case <-b.Stop:
		return true
	default:
		return false
	}
}

// An Interpreter runs a program on any CPU, and defines what the other back ends must compute. It is not safe for
// concurrent use.
type Interpreter struct {
	// FetchInput returns an input from an offset on: at least 8 bytes, or all that remain. If it is nil, the inputs are
	// in Batch.Inputs.
	FetchInput func(input int, offset uint32) []byte
	// IgnoresCells says that Batch.Cells is not needed, because accumulating does nothing.
	IgnoresCells bool

	program *Program
	labels  []int
	values  []uint64
	windows [][]byte
}

// NewInterpreter returns an interpreter of p.
func NewInterpreter(p *Program) *Interpreter {
	m := &Interpreter{program: p, labels: make([]int, p.Labels), values: make([]uint64, len(p.Registers))}
	for i, r := range p.Registers {
		m.values[i] = r.Bits
	}
	for i, in := range p.Code {
		if in.Op == Label || in.Op == Loop {
			m.labels[in.Imm] = i
		}
	}
	m.windows = make([][]byte, int(Inputs)+p.Inputs)
	m.windows[Constants] = p.Constants
	m.windows[Stack] = make([]byte, p.StackSize)
	return m
}

// Run runs the items of a batch.
func (m *Interpreter) Run(b Batch) {
	copy(m.windows[Inputs:], b.Inputs)
	rowSize := b.Uniforms[RowSize]
	for first := uint64(0); first < uint64(b.Items); first += GroupItems {
		count, most := min(GroupItems, uint64(b.Items)-first), uint64(0)
		for i := first; i < first+count; i++ {
			if b.IsStopped() {
				return
			}
			m.windows[Row] = b.Rows[i*rowSize:][:rowSize]
			most = max(most, m.runItem(b.First+uint32(i), &b))
		}
		b.Report.Fuel += count * most
	}
}

// runItem interprets the program for one item, and returns the fuel for which it counts.
func (m *Interpreter) runItem(item uint32, b *Batch) uint64 {
	p, v := m.program, m.values
	for pc := 0; ; pc++ {
		switch in := &p.Code[pc]; in.Op {
		case Label, Loop, EndLoop:
		case Move:
			v[in.Dst] = v[in.A]
		case Item:
			v[in.Dst] = uint64(item)
		case Uniform:
			v[in.Dst] = p.TypeOf(in.Dst).Wrap(b.Uniforms[in.Imm])
		case Select:
			chosen := in.B
			if m.holds(in.Cond) {
				chosen = in.A
			}
			v[in.Dst] = v[chosen]
		case Load:
			var word [8]byte
			copy(word[:], m.memory(in))
			v[in.Dst] = binary.LittleEndian.Uint64(word[:])
		case Store:
			var word [8]byte
			binary.LittleEndian.PutUint64(word[:], v[in.B])
			copy(m.memory(in), word[:])
		case Accumulate:
			if !m.IgnoresCells {
				cell := &b.Cells[v[in.A]]
				*cell = Combine(in.Imm, *cell, int64(v[in.B]))
			}
		case Jump:
			if m.holds(in.Cond) {
				pc = m.labels[in.Imm]
			}
		case Stop:
			if m.holds(in.Cond) {
				b.Report.AddFault(item, Fault(in.Imm))
				return b.Uniforms[FuelLimit]
			}
		case Return:
			used := b.Uniforms[FuelLimit] - v[in.A]
			b.Report.MostFuel = max(b.Report.MostFuel, used)
			return used
		default:
			v[in.Dst] = Evaluate(in.Op, p.TypeOf(in.Dst), p.TypeOf(in.A), v[in.A], v[in.B])
		}
	}
}

func (m *Interpreter) holds(c Cond) bool {
	return c.Test == Always || Holds(c.Test, m.program.TypeOf(c.X), m.values[c.X], m.values[c.Y]) != c.Negated
}

// memory returns the bytes of a load or a store. Like a compiled kernel, it does not wrap the address.
func (m *Interpreter) memory(in *Instr) []byte {
	start := m.values[in.A] + uint64(in.Imm)
	if in.Window >= Inputs && m.FetchInput != nil {
		return m.FetchInput(int(in.Window-Inputs), uint32(start))[:in.Size]
	}
	window := m.windows[in.Window]
	return window[start : start+uint64(in.Size) : len(window)]
}

// Combine returns a cell's new value after value has been accumulated into it. The list is Sums, Minima or Maxima.
func Combine(list uint32, cell, value int64) int64 {
	switch list {
	case Minima:
		return min(cell, value)
	case Maxima:
		return max(cell, value)
	}
	return cell + value
}
