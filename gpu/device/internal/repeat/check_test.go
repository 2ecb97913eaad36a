package repeat_test

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device/internal/repeat"
	"idlemesh/gpu/kernel"
)

const (
	rows, cache, weights kernel.Buffer = 1, 2, 3

	sequences  = 4
	rowBytes   = 4 * 8
	pageBytes  = 2 * kernel.PageRows * rowBytes
	layerBytes = sequences * pageBytes
)

func at(b kernel.Buffer, offset uint64) kernel.Operand {
	return kernel.Operand{Buffer: b, Offset: offset}
}

// step returns a norm, a run of RoPE and a run of KV stores for each layer, given the offsets of their pages.
func step(layers ...uint64) (cmds []kernel.Command) {
	for _, first := range layers {
		cmds = append(cmds, kernel.Command{Op: kernel.RMSNorm, M: sequences, N: 8, Dst: at(rows, 0), A: at(rows, 0)})
		for i := range uint64(sequences) {
			x := at(rows, i*rowBytes)
			cmds = append(cmds, kernel.Command{
				Op: kernel.RoPE, M: 1, N: 2, K: 4, Dst: x, A: x, B: at(weights, 0), Params: [10]uint32{uint32(i)},
			})
		}
		for i := range uint64(sequences) {
			x, page := at(rows, i*rowBytes), first+(i+1)%sequences*pageBytes
			cmds = append(cmds, kernel.Command{Op: kernel.KVAppend, M: 1, N: 8, K: kernel.PageRows,
				Dst: at(cache, page), A: x, B: x, C: at(cache, page+pageBytes/2), Params: [10]uint32{uint32(i)}})
		}
	}
	return cmds
}

// A session has buffers that a test can change between lists.
type session struct {
	kernel.Checker
	ref      kernel.Reference
	sizes    map[kernel.Buffer]uint64
	readOnly kernel.Buffer
	lookups  int
}

func newSession() *session {
	s := &session{
		ref: kernel.Reference{FLOPS: 3e9, Bandwidth: 7e9}, readOnly: weights,
		sizes: map[kernel.Buffer]uint64{rows: sequences * rowBytes, cache: 3 * layerBytes, weights: 8},
	}
	s.Size = func(b kernel.Buffer) uint64 { s.lookups++; return s.sizes[b] }
	s.Fixed = func(b kernel.Buffer) bool { return b == s.readOnly }
	return s
}

// check returns the error of CheckList, and fails the test unless all its results are those of Checker.List.
func (s *session) check(t *testing.T, cmds []kernel.Command) error {
	t.Helper()
	cost, picos, err := repeat.CheckList(&s.Checker, cmds, s.ref)
	if got, want := fmt.Sprint(cost, picos, err), fmt.Sprint(s.List(cmds, s.ref)); got != want {
		t.Fatalf("got %s, want %s", got, want)
	}
	return err
}

func TestRepeatedRunsAreNotCheckedAgain(t *testing.T) {
	s, cmds := newSession(), step(0, layerBytes, 2*layerBytes)
	const norms, ropes, stores, shift = 3 * 2, sequences * 3, sequences * 4, 1
	if _, _, err := repeat.CheckList(&s.Checker, cmds, s.ref); err != nil || s.lookups != norms+ropes+stores+shift {
		t.Errorf("%d buffers were looked up, want %d: %v", s.lookups, norms+ropes+stores+shift, err)
	}
	if n := testing.AllocsPerRun(10, func() { repeat.CheckList(&s.Checker, cmds, s.ref) }); n > 0 {
		t.Errorf("%v allocations for a valid list", n)
	}
}

func TestEveryChangedBitIsChecked(t *testing.T) {
	s, cmds := newSession(), step(0, layerBytes, 2*layerBytes)
	encoded, _ := binary.Append(nil, binary.LittleEndian, cmds)
	verdicts := map[bool]int{}
	for bit := range 8 * len(encoded) {
		encoded[bit/8] ^= 1 << (bit % 8)
		if _, err := kernel.Decode(cmds, encoded); err == nil {
			verdicts[s.check(t, cmds) == nil]++
		}
		encoded[bit/8] ^= 1 << (bit % 8)
	}
	if verdicts[true] < 500 || verdicts[false] < 20000 {
		t.Errorf("%d lists were valid and %d invalid, want many of both", verdicts[true], verdicts[false])
	}
}

func TestAShiftedRunMustStayInItsBuffer(t *testing.T) {
	for _, tc := range []struct {
		layers []uint64
		valid  bool
	}{
		{[]uint64{0, 2 * layerBytes}, true},
		{[]uint64{0, 2*layerBytes + 16}, false},
		{[]uint64{0, layerBytes, 2*layerBytes + 16}, false},
		{[]uint64{0, 4}, true},
		{[]uint64{0, 18}, false},
		{[]uint64{layerBytes, 0}, true},
		{[]uint64{0, math.MaxUint64 - 15}, false},
		{[]uint64{layerBytes, math.MaxUint64 - pageBytes + 1}, false},
		{[]uint64{0, 1 << 63}, false},
	} {
		if err := newSession().check(t, step(tc.layers...)); (err == nil) != tc.valid {
			t.Errorf("layers at %v: got %v, want valid = %v", tc.layers, err, tc.valid)
		}
	}
}

func TestAValidListIsCheckedAgainAfterItsBuffersChange(t *testing.T) {
	for want, change := range map[string]func(*session){
		"buffer 2 has 0":           func(s *session) { delete(s.sizes, cache) },
		"buffer 2 has 12284":       func(s *session) { s.sizes[cache] -= 4 },
		"buffer 3 has 0":           func(s *session) { delete(s.sizes, weights) },
		"buffer 2 holds an input,": func(s *session) { s.readOnly = cache },
	} {
		s, cmds := newSession(), step(0, layerBytes, 2*layerBytes)
		if err := s.check(t, cmds); err != nil {
			t.Fatal(err)
		}
		change(s)
		if err := s.check(t, cmds); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestRepeatedRunsCountTowardsTheLimits(t *testing.T) {
	s := newSession()
	s.sizes[cache] = 1 << 40
	// Four of each cost a quarter of one of the limits.
	flop := kernel.Command{
		Op: kernel.Gemm, M: 1 << 10, N: 1 << 10, K: 1 << 11, Dst: at(cache, 0), A: at(cache, 1<<30), B: at(cache, 1<<31),
	}
	bytes := kernel.Command{Op: kernel.Fill, M: 1 << 15, N: 1 << 15, Dst: at(cache, 0)}
	for _, c := range []kernel.Command{flop, bytes} {
		layer := append(slices.Repeat([]kernel.Command{c}, 4), step(0)[0])
		for _, s.ref = range []kernel.Reference{s.ref, {FLOPS: 1000, Bandwidth: 1000}} { // The second time overflows.
			if err := s.check(t, slices.Repeat(layer, 3)); err != nil {
				t.Error(err)
			}
			if err := s.check(t, slices.Repeat(layer, 5)); err == nil {
				t.Errorf("five runs of kernel %d were accepted", c.Op)
			}
		}
	}
	if s.check(t, nil) == nil || s.check(t, step(make([]uint64, kernel.MaxCommands/9+1)...)) == nil {
		t.Error("an empty list, or one with too many commands, was accepted")
	}
}
