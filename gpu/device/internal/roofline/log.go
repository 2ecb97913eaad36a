package roofline

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// A record mirrors the struct of that name in gpu/device/cuda/testdata/call.h, which logs a launch. A record without a
// kernel marks the end of a unit of work.
type record struct {
	Kernel [32]byte
	Groups uint64
	Addrs  [4]uint64 // of Dst, A, B and C; zero for an unused operand
	Args   simt.Args
}

// A member is one command of a batch, as in the same file.
type member struct {
	Distances [5]uint64
	End       [4]uint32
	Args      simt.Args
}

// A Launch is one launch of a kernel.
type Launch struct {
	record
	members []member
}

func (l Launch) name() string { return string(bytes.TrimRight(l.Kernel[:], "\x00")) }

// TypicalStep reads the null GPU's log of launches, and returns the median of its last three units of work by their
// length. Earlier units can be a node's self-test, and the first of a task also loads its model.
func TypicalStep(log io.Reader) ([]Launch, error) {
	var units [][]Launch
	var unit []Launch
	for in := bufio.NewReader(log); ; {
		l, err := readLaunch(in)
		if err == io.EOF {
			break
		} else if err != nil {
			return nil, fmt.Errorf("read the log of launches: %w", err)
		}
		if l.name() == "" {
			units, unit = append(units, unit), nil
		} else {
			unit = append(unit, l)
		}
	}
	if len(units) < 2 {
		return nil, errors.New("the log of launches has fewer than two steps; run more of them")
	}
	units = units[max(1, len(units)-3):]
	slices.SortStableFunc(units, func(a, b []Launch) int { return cmp.Compare(len(a), len(b)) })
	return units[len(units)/2], nil
}

// readLaunch reads one launch from the log, including the member commands of a batched launch.
func readLaunch(in io.Reader) (l Launch, err error) {
	err = binary.Read(in, binary.LittleEndian, &l.record)
	if isBatch := l.Args.Op == 0; err != nil || !isBatch {
		return l, err
	}
	for range l.Args.M {
		var m member
		if err := binary.Read(in, binary.LittleEndian, &m); err != nil {
			return l, io.ErrUnexpectedEOF
		}
		l.members = append(l.members, m)
	}
	return l, nil
}

// Plan returns the launches with which a GPU that uses every fast kernel runs a list of commands.
func Plan(cmds []kernel.Command) ([]Launch, error) {
	var names []string
	p := simt.Plan{GroupSize: simt.LargeGroup, FlatMemory: true, Fast: map[string]bool{}}
	p.Function = func(name string) (uint64, error) {
		names = append(names, name)
		return uint64(len(names)), nil
	}
	for _, name := range simt.FastNames() {
		p.Fast[name] = true
	}
	p.AddList(cmds, func(c *kernel.Command) (addrs [4]uint64) {
		for i, o := range [...]kernel.Operand{c.Dst, c.A, c.B, c.C} {
			addrs[i] = uint64(o.Buffer)*bufferDistance + o.Offset
		}
		return addrs
	})
	table, offset := p.Finish(p.ScratchSize(0))
	launches := make([]Launch, len(p.Launches))
	for i, planned := range p.Launches {
		l := &launches[i]
		l.record = record{Groups: planned.Groups, Addrs: [4]uint64(planned.Addrs[:4]), Args: planned.Args}
		copy(l.Kernel[:], names[planned.Function-1])
		if l.Args.Op == 0 {
			l.members = make([]member, l.Args.M)
			if _, err := binary.Decode(table[16*uint64(l.Args.Q[0])-offset:], binary.LittleEndian, l.members); err != nil {
				return nil, err
			}
		}
	}
	return launches, p.Err
}

// bufferDistance exceeds the size of any buffer.
const bufferDistance = 1 << 36

// shape encodes a launch without the addresses of its operands, so that the layers of a model share their profiles.
func (l Launch) shape() string {
	const alignment = 32
	r := l.record
	for i, address := range r.Addrs {
		if address != 0 {
			r.Addrs[i] = bufferDistance + address%alignment
		}
	}
	members := slices.Clone(l.members)
	for i := range members {
		r.Args.Q[0] = 0 // This is the position of the table.
		for j := range r.Addrs {
			members[i].Distances[j] = uint64(i) * bufferDistance
		}
	}
	encoded, _ := binary.Append(nil, binary.LittleEndian, r) // Types of fixed size cannot fail.
	encoded, _ = binary.Append(encoded, binary.LittleEndian, members)
	return string(encoded)
}

// commands returns the commands that a launch works on. The offset of each operand is its address.
func (l Launch) commands() (all []kernel.Command) {
	members := l.members
	if members == nil {
		members = []member{{Args: l.Args}}
	}
	for _, m := range members {
		a := m.Args
		c := kernel.Command{Op: kernel.Op(a.Op), Flags: uint16(a.Flags), M: a.M, N: a.N, K: a.K, L: a.L, Params: a.Params}
		types := [...]uint32{a.Dst, a.A, a.B, a.C}
		for i, o := range [...]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C} {
			if l.Addrs[i] != 0 {
				*o = kernel.Operand{Buffer: kernel.Buffer(i + 1), Type: kernel.DType(types[i])}
				o.Offset = l.Addrs[i] + m.Distances[i]
			}
		}
		all = append(all, c)
	}
	return all
}
