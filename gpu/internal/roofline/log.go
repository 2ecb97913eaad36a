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

	"idlemesh/gpu/internal/simt"
)

// A Launch is one launch of a kernel.
type Launch struct {
	Kernel string
	Groups uint64
	Addrs  [4]uint64 // of Dst, A, B and C; zero for an unused operand
	// FirstWave and Slice are zero unless the launch continues the previous one.
	FirstWave, Slice uint32
	// Calls has the arguments of the launch's command, or those of each member of its batch.
	Calls []Call
}

// A Call holds the arguments of one command in a launch.
type Call struct {
	simt.Args
	HasOperand [4]bool
}

// continues reports whether l is a further kernel of the commands that the previous launch has begun.
func (l Launch) continues(previous Launch) bool {
	return l.Kernel != previous.Kernel && l.Addrs == previous.Addrs &&
		slices.EqualFunc(l.Calls, previous.Calls, func(a, b Call) bool { return a.command() == b.command() })
}

// A record is the type of that name in gpu/cuda/testdata/nullgpu.c. A launch of a batch has one for each member. One
// without a kernel ends a unit of work.
type record struct {
	Kernel [32]byte
	Groups uint64
	Addrs  [4]uint64
	Member uint64
	Args   simt.Args
}

// TypicalStep reads the null GPU's log of launches, and returns the median of its last three units of work by their
// length. Earlier units can be a node's self-test, and the first of a task also loads its model.
func TypicalStep(log io.Reader) ([]Launch, error) {
	var units [][]Launch
	var unit []Launch
	for in := bufio.NewReader(log); ; {
		var r record
		if err := binary.Read(in, binary.LittleEndian, &r); err == io.EOF {
			break
		} else if err != nil {
			return nil, fmt.Errorf("read the log of launches: %w", err)
		}
		if r.Kernel[0] == 0 {
			units, unit = append(units, unit), nil
			continue
		}
		if r.Member == 0 || len(unit) == 0 {
			unit = append(unit, Launch{Kernel: string(bytes.TrimRight(r.Kernel[:], "\x00")), Groups: r.Groups,
				Addrs: r.Addrs, FirstWave: r.Args.FirstWave, Slice: r.Args.Slice})
		}
		c, l := Call{Args: r.Args}, &unit[len(unit)-1]
		for i, address := range r.Addrs {
			c.HasOperand[i] = address != 0
		}
		l.Calls = append(l.Calls, c)
	}
	if len(units) < 2 {
		return nil, errors.New("the log of launches has fewer than two steps; run more of them")
	}
	units = units[max(1, len(units)-3):]
	slices.SortStableFunc(units, func(a, b []Launch) int { return cmp.Compare(len(a), len(b)) })
	return units[len(units)/2], nil
}
