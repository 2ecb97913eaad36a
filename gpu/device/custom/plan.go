package custom

import (
	"fmt"

	"idlemesh/gpu/kernel"
)

// emptyInputAddress lies a page before the first input, so an access to it faults whichever windows it may reach.
const emptyInputAddress = InputsAddress - kernel.InputPage

// A plan holds what the launches of one Map have in common.
type plan struct {
	kernel  *loadedKernel
	request *kernel.Map

	commands []kernel.Command // of the kernel Arguments
	launch   kernel.Command
	inputs   int
	numbers  int
	unbilled uint64 // bytes of the inputs and the cells, each of which a Map pays for at most once
}

// plan returns the commands for a valid Map, without its items and their limit.
func (q *Queue) plan(k *Kernel, m *kernel.Map) (p plan, err error) {
	p = plan{request: m, commands: q.arguments[:0]}
	if p.kernel, err = q.load(k); err != nil {
		return p, err
	}
	if err := q.checkOwners(&kernel.Command{Dst: m.Rows, A: m.Cells}); err != nil {
		return p, err
	}
	c := &p.launch
	*c = kernel.Command{
		Op: kernel.Launch, B: words(p.kernel.buffer, kernel.LaunchReportSize), C: words(p.kernel.buffer, 0),
		N: m.RowSize / 4, K: k.Tag, L: uint32(len(k.code)),
	}
	c.Params[kernel.CustomSums], c.Params[kernel.CustomMinima], c.Params[kernel.CustomMaxima] = m.Sums, m.Minima, m.Maxima
	if c.N > 0 {
		c.Dst = words(m.Rows.Buffer, m.Rows.Offset)
	}
	if m.KeepsRows {
		c.Flags = kernel.KeepRows
	}
	if p.unbilled = 2 * 8 * c.Cells(); p.unbilled > 0 {
		c.A = words(m.Cells.Buffer, m.Cells.Offset)
	}
	for _, a := range m.Arguments {
		switch {
		case a.Type&kernel.FixedArgument != 0 && a.Value <= 1:
			c.AddArgument(kernel.AlwaysZero + kernel.ArgumentKind(a.Value))
		case a.Type != Input:
			p.addNumber(a.Value)
		case a.Size == 0:
			p.addNumber(emptyInputAddress)
		default:
			if a, err = q.separate(a, m); err != nil {
				return p, err
			}
			p.addInput(a)
		}
	}
	q.arguments = p.commands
	return p, nil
}

// checkPages returns an error if the inputs of a Map need more addresses than an item has.
func checkPages(m *kernel.Map) error {
	var pages uint64
	for _, a := range m.Arguments {
		if a.Type == Input && a.Size > 0 {
			pages += kernel.PagesOf(a.Size)
		}
	}
	if pages > kernel.MaxInputsSize/kernel.InputPage {
		return fmt.Errorf("its inputs exceed %d bytes, where each counts in steps of %d; run it on parts of them",
			uint64(kernel.MaxInputsSize), kernel.InputPage)
	}
	return nil
}

// command returns the Arguments command with an index, which it adds if that is the next.
func (p *plan) command(i int) *kernel.Command {
	if i == len(p.commands) {
		p.commands = append(p.commands, kernel.Command{Op: kernel.Arguments})
	}
	return &p.commands[i]
}

func (p *plan) addNumber(bits uint64) {
	c := p.command(p.numbers / kernel.NumbersInCommand)
	c.Params[2*c.L], c.Params[2*c.L+1] = uint32(bits), uint32(bits>>32)
	c.L++
	p.numbers++
	p.launch.AddArgument(kernel.NextNumber)
}

func (p *plan) addInput(a kernel.Argument) {
	c, i := p.command(p.inputs/kernel.InputsInCommand), p.inputs%kernel.InputsInCommand
	*[...]*kernel.Operand{&c.A, &c.B, &c.C}[i] = words(a.Buffer, a.Value)
	*[...]*uint32{&c.M, &c.N, &c.K}[i] = uint32(a.Size)
	p.inputs++
	p.unbilled += a.Size
	p.launch.AddArgument(kernel.NextInput)
}

// separate returns an input, or a copy of it if the items write to it. Every item then reads what it held before.
func (q *Queue) separate(a kernel.Argument, m *kernel.Map) (kernel.Argument, error) {
	overlaps := func(o kernel.Operand, size uint64) bool {
		return size > 0 && o.Buffer == a.Buffer && o.Offset < a.Value+a.Size && a.Value < o.Offset+size
	}
	if !overlaps(m.Rows, uint64(m.Items)*uint64(m.RowSize)) && !overlaps(m.Cells, 8*m.CellCount()) {
		return a, nil
	}
	b, err := q.alloc(a.Size)
	if err == nil {
		err = q.copy(words(b, 0), words(a.Buffer, a.Value), roundUp(a.Size, 4))
	}
	return kernel.Argument{Type: Input, Buffer: b, Size: a.Size}, err
}

// copy queues commands that copy whole words.
func (q *Queue) copy(to, from kernel.Operand, size uint64) error {
	const maxPart = 1 << 30
	for ; size > 0; size -= min(size, maxPart) {
		if err := q.Add(&appendCopy(nil, to, from, min(size, maxPart))[0]); err != nil {
			return err
		}
		to.Offset, from.Offset = to.Offset+maxPart, from.Offset+maxPart
	}
	return nil
}

// rowTraffic returns the bytes that an item moves for its row.
func (p *plan) rowTraffic() uint64 {
	if p.request.KeepsRows {
		return 2 * uint64(p.request.RowSize)
	}
	return uint64(p.request.RowSize)
}

// fit returns how many items from index on one launch takes, if it may have so many and each has a limit of fuel. It
// keeps groups whole.
func (p *plan) fit(index, most, limit uint64) uint64 {
	most = min(most, kernel.MaxFLOP/kernel.ItemFLOP(uint32(limit), p.launch.N), kernel.MaxBytes/4/max(p.rowTraffic(), 1))
	if left := uint64(p.request.Items) - index; left <= most {
		return left
	}
	return most - most%kernel.GroupItems
}
