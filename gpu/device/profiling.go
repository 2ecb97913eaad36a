package device

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/profile"
)

// A profileRow names the commands that a profile counts together.
type profileRow struct {
	op        kernel.Op
	isFloat64 bool
	tag       uint32 // of an own kernel
}

// rowOf returns the row of the first command of a list.
func rowOf(cmds []kernel.Command) profileRow {
	c := &cmds[kernel.CallLen(cmds)-1]
	if c.Op == kernel.Launch || c.Op == kernel.Charge {
		return profileRow{op: kernel.Custom, tag: c.K}
	}
	return profileRow{op: c.Op, isFloat64: c.IsFloat64()}
}

func (r profileRow) name() string {
	if r.tag != 0 {
		return profile.TaggedName(r.tag)
	}
	if r.isFloat64 {
		return kernel.Find(r.op).Name + " f64"
	}
	return kernel.Find(r.op).Name
}

func compareRows(a, b profileRow) int {
	return cmp.Or(cmp.Compare(a.op, b.op), cmp.Compare(a.name(), b.name()))
}

// kernelTotals holds the sums over a profiled session's commands of one row.
type kernelTotals struct {
	calls, picos uint64
	cost         kernel.Cost
	busy         atomic.Uint64 // nanoseconds; any session's goroutine may retire a batch and add to it
}

// StartProfile makes the session time each kernel. Its results and its metered work stay the same. It can be slower,
// because the backend no longer fuses different kernels.
func (s *Session) StartProfile() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.totals = map[profileRow]*kernelTotals{}
	s.hostCalls = hostCalls(s.d.b)
}

// Profile waits for the submitted commands, and returns the sums since StartProfile. It also works after Close.
func (s *Session) Profile() (kernels []profile.Kernel) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.d.await(&s.share, allEvents) // The error has gone to the OnFault callback.
	for _, row := range slices.SortedFunc(maps.Keys(s.totals), compareRows) {
		t := s.totals[row]
		kernels = append(kernels, profile.Kernel{
			Name: row.name(), Calls: t.calls, Busy: time.Duration(t.busy.Load()),
			Work: t.picos / 1000, FLOP: t.cost.FLOP, Bytes: t.cost.Bytes,
		})
	}
	if calls := hostCalls(s.d.b) - s.hostCalls; calls > 0 && s.totals != nil {
		kernels = append(kernels, profile.Kernel{Name: profile.OnCPU, Calls: calls})
	}
	return kernels
}

// hostCalls returns how many calls of own kernels the CPU has run in place of a GPU, for all of its sessions.
func hostCalls(b Backend) uint64 {
	if r := runnerOf(b); r != nil {
		return r.HostCalls()
	}
	return 0
}

// profileChunkLocked shortens the chunk cmds[from:to] to its leading commands of one row, and counts them. It
// returns their end, their cost, and the counter of their device time.
func (s *Session) profileChunkLocked(cmds []kernel.Command, from, to int) (int, kernel.Cost, *atomic.Uint64) {
	row := rowOf(cmds[from:])
	end := from + 1
	for end < to && rowOf(cmds[end:]) == row {
		end++
	}
	t := s.totals[row]
	if t == nil {
		t = &kernelTotals{}
		s.totals[row] = t
	}
	cost, picos, _ := s.check.List(cmds[from:end], s.ref) // The list has been validated.
	for i := from; i < end; i++ {
		if cmds[i].Op != kernel.Arguments && cmds[i].Op != kernel.Charge {
			t.calls++
		}
	}
	t.picos += picos
	t.cost = t.cost.Add(cost)
	return end, cost, &t.busy
}

// StartProfile makes every device of the group time each kernel. See Session.StartProfile for what that costs.
func (g *Group) StartProfile() {
	for _, m := range g.members {
		m.StartProfile()
	}
}

// Profile waits for the submitted commands, and returns each kernel's totals since StartProfile, summed over the
// devices.
func (g *Group) Profile() []profile.Kernel {
	var sum profile.Run
	for _, m := range g.members {
		sum.Add(profile.Run{Kernels: m.Profile()})
	}
	return sum.Kernels
}
