package simt

import (
	"slices"
	"testing"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// layers returns a step of four sequences several times, each time further into the KV cache, which is buffer 4.
func layers(count int, position uint32) (cmds []kernel.Command) {
	for l := range uint64(count) {
		cmds = append(cmds, moved(step(4, position), 4, l<<23)...)
	}
	return cmds
}

func moved(cmds []kernel.Command, b kernel.Buffer, bytes uint64) []kernel.Command {
	cmds = slices.Clone(cmds)
	for i := range cmds {
		for _, o := range operands(&cmds[i]) {
			if o.Buffer == b {
				o.Offset += bytes
			}
		}
	}
	return cmds
}

// resolve returns what the work-groups of the launches see: for a batch, a launch for each of its members.
func resolve(launches []Launch, table []byte) (all []Launch) {
	for _, l := range launches {
		if l.Args.Op != 0 {
			all = append(all, l)
			continue
		}
		first := &table[len(table)-(keptScratch-16*int(l.Args.Q[0]))]
		header := Launch{Function: l.Function, Groups: l.Groups, Args: l.Args}
		header.Args.Q[0] = 0
		if l.Args.K != 0 { // The batch quantizes its results.
			header.Addrs[0] = l.Addrs[0]
		}
		all = append(all, header)
		for _, m := range unsafe.Slice((*member)(unsafe.Pointer(first)), l.Args.M) {
			own := Launch{Groups: uint64(m.end[l.Args.N]), Args: m.args}
			for i, distance := range m.distances {
				own.Addrs[i] = l.Addrs[i] + distance
			}
			all = append(all, own)
		}
	}
	return all
}

func planList(t *testing.T, cmds []kernel.Command) (names []string, launches []Launch, table []byte) {
	t.Helper()
	return planWith(t, true, cmds, func(p *Plan) { p.AddList(cmds, locate) })
}

func TestRepeatedRunsShareMembersAndDoTheSameWork(t *testing.T) {
	one := step(4, 300)
	ropes, attention, matmul := one[:8], one[12:16], one[16:17]
	swapped := slices.Clone(ropes) // Its last member has other buffers than the first.
	swapped[7].B.Buffer = 1
	swapped[7].B.Offset = 1 << 20
	// A dense attention has the same kernel as a paged one, and this one reads the result of the first member.
	dependent := attention[0]
	dependent.Op, dependent.Params[5], dependent.C = kernel.Attention, 0, dependent.B
	dependent.Dst, dependent.A = operand(11, kernel.F32, 0), attention[0].Dst
	for name, tc := range map[string]struct {
		cmds   []kernel.Command
		shared int // members that the table saves
	}{
		"three layers":                     {layers(3, 300), 2 * 20},
		"a layer at other positions":       {slices.Concat(one, step(4, 301)), 0},
		"a move towards the start":         {slices.Concat(moved(one, 4, 64), one), 20},
		"a move that changes the kernel":   {slices.Concat(attention, matmul, moved(attention, 4, 4)), 0},
		"a move of only some members":      {slices.Concat(swapped, matmul, moved(swapped, 1, 64)), 0},
		"a move of a quantized result":     {slices.Concat(attention, matmul, moved(attention, 5, 64), matmul), 0},
		"a copy that is not quantized":     {slices.Concat(attention, matmul, attention, ropes), 4},
		"a copy that alone is quantized":   {slices.Concat(attention, ropes, attention, matmul), 4},
		"a run with two batches":           {slices.Concat(ropes, ropes, matmul, ropes, ropes), 0},
		"a command that depends on a copy": {slices.Concat(attention, ropes, attention, []kernel.Command{dependent}), 4},
	} {
		wantNames, want, wantTable := plan(t, true, tc.cmds)
		names, got, table := planList(t, tc.cmds)
		if !slices.Equal(names, wantNames) || !slices.Equal(resolve(got, table), resolve(want, wantTable)) {
			t.Errorf("%s: the launches %v differ from those of single commands, %v", name, names, wantNames)
		}
		if shared := (len(wantTable) - len(table)) / int(unsafe.Sizeof(member{})); shared != tc.shared {
			t.Errorf("%s: %d members are shared, want %d", name, shared, tc.shared)
		}
	}
}

func TestRepeatedRunsHaveTheSameLaunchesInEveryStep(t *testing.T) {
	_, before, _ := planList(t, layers(3, 300))
	if _, after, _ := planList(t, layers(3, 333)); !slices.Equal(before, after) {
		t.Errorf("the launches have changed:\n%v\n%v", before, after)
	}
}
