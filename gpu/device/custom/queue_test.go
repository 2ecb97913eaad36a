package custom_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/device/internal/custom/ir"
	. "idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/kernel"
)

func input[T uint32 | byte](t *testing.T, s *device.Session, values ...T) kernel.Argument {
	b := upload(t, s, values)
	return kernel.Argument{Type: custom.Input, Buffer: b, Size: s.Save().Buffers[len(s.Save().Buffers)-1].Size}
}

func rowsOf(t *testing.T, s *device.Session, values ...uint32) *kernel.Map {
	return &kernel.Map{Items: uint32(len(values)), Rows: kernel.Operand{Buffer: upload(t, s, values)}, RowSize: 4}
}

func open(t *testing.T, f *Function) *custom.Kernel {
	k, err := custom.Open(encode(f))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// element appends a load of the item's word of the input that is a local.
func element(f *Function, local uint32) *Function {
	return f.Op(LocalGet, 0).I32(2).Op(I32Shl).Op(LocalGet, local).Op(I32Add).Load(ir.I32, 0)
}

// An item that runs out of fuel has already changed its row and the sum, in whichever launch it is.
func TestSearchAppliesEachItemOnce(t *testing.T) {
	f := function(1).Op(LocalGet, 1).Op(LocalGet, 1).Load(ir.I32, 0)
	element(f, 2).Op(LocalTee, 3).Op(I32Add).Store(ir.I32, 0)
	f.I32(0).Op(LocalGet, 3).Op(I64ExtendU).Op(Call, 0).I32(0).Op(LocalGet, 3).Op(I64ExtendU).Op(Call, 2)
	f.Op(Loop, Void).Op(LocalGet, 3).I32(1).Op(I32Sub).Op(LocalTee, 3).Op(BrIf, 0).Op(End)
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		counts, sum := slices.Repeat([]uint32{3}, 1+random.IntN(20_000)), int64(0)
		for range random.IntN(6) {
			counts[random.IntN(len(counts))] = 1 << random.IntN(20)
		}
		want := slices.Clone(counts)
		for i, n := range counts {
			want[i], sum = 2*n+uint32(i), sum+int64(n)
		}
		start := slices.Clone(counts)
		for i := range start {
			start[i] += uint32(i)
		}
		s := newSession(t)
		m := rowsOf(t, s, start...)
		m.KeepsRows, m.Arguments, m.Estimate = true, []kernel.Argument{input(t, s, counts...)}, random.Uint32N(2)*100
		m.Cells, m.Sums, m.Maxima = kernel.Operand{Buffer: upload(t, s, []int64{0, 0})}, 1, 1
		if err := custom.Run(s, encode(f), m); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(download[uint32](t, s, m.Rows.Buffer, len(want)), want) {
			t.Errorf("seed %d: the rows are wrong", seed)
		}
		if got := download[int64](t, s, m.Cells.Buffer, 2); got[0] != sum || got[1] != int64(slices.Max(counts)) {
			t.Errorf("seed %d: the cells are %d, want %d and %d", seed, got, sum, slices.Max(counts))
		}
		if held := len(s.Save().Buffers); held != 3 {
			t.Errorf("%d buffers remain, want the caller's 3", held)
		}
	}
}

func TestPriceFollowsTheLongestItemOfEachGroup(t *testing.T) {
	const start, iteration, overhead = 50, 5, 17
	counts := slices.Repeat([]uint32{10}, 100_000+7)
	counts[40], counts[len(counts)-1] = 1000, 2000
	s := newSession(t)
	m := countdownOver(t, s, counts)
	m.Fuel = 1 << 14
	if err := custom.Run(s, encode(countdown()), m); err != nil {
		t.Fatal(err)
	}
	want := uint64(len(counts)*(start+iteration*10+overhead) + iteration*(32*990+7*1990))
	if got := s.Spent().FLOP; got < want || got > want+kernel.LaunchReportSize {
		t.Errorf("the items have cost %d FLOP, want %d", got, want)
	}
}

func TestAnInputIsAWindowOfItsOwn(t *testing.T) {
	s := newSession(t)
	first, second := input[uint32](t, s, 1, 2), input[uint32](t, s, 3, 4)
	for offset, isValid := range map[uint32]bool{0: true, 4: false, 16: false, kernel.InputPage: false} {
		f := function(2).Op(LocalGet, 1).Op(LocalGet, 0).I32(2).Op(I32Shl).Op(LocalGet, 2).Op(I32Add).Load(ir.I32, offset)
		element(f, 3).Op(I32Add).Store(ir.I32, 0)
		m := rowsOf(t, s, 0, 0)
		m.Arguments = []kernel.Argument{first, second}
		err := custom.Run(s, encode(f), m)
		if isValid && (err != nil || !slices.Equal(download[uint32](t, s, m.Rows.Buffer, 2), []uint32{4, 6})) {
			t.Errorf("at the offset %d: %v", offset, err)
		}
		if !isValid && (err == nil || !strings.Contains(err.Error(), "it reads outside")) {
			t.Errorf("at the offset %d: %v", offset, err)
		}
	}
}

func TestEmptyInputIsNotItsNeighbour(t *testing.T) {
	const choose = 0x1b // Item 0 reads the second input, and the others read the first.
	f := function(2).Op(LocalGet, 1).Op(LocalGet, 2).Op(LocalGet, 3).Op(LocalGet, 0).Op(choose)
	f.Load(ir.I32, 0).Store(ir.I32, 0)
	s := newSession(t)
	m := rowsOf(t, s, 0, 0)
	m.Arguments = []kernel.Argument{{Type: custom.Input}, input[uint32](t, s, 7)}
	fault, _ := errors.AsType[*custom.Fault](custom.Run(s, encode(f), m))
	if got := download[uint32](t, s, m.Rows.Buffer, 2); fault == nil || fault.Item != 1 || got[0] != 7 {
		t.Errorf("got %v and %v", got, fault)
	}
}

func TestInputEndsAtItsLastByte(t *testing.T) {
	const load8 = 0x2d
	f := function(1).Op(LocalGet, 1).Op(LocalGet, 2).Op(LocalGet, 0).Op(I32Add).Op(load8, 0, 0).Store(ir.I32, 0)
	s := newSession(t)
	m := rowsOf(t, s, make([]uint32, 6)...)
	m.Arguments = []kernel.Argument{input[byte](t, s, 1, 2, 3, 4, 5)}
	fault, _ := errors.AsType[*custom.Fault](custom.Run(s, encode(f), m))
	if got := download[uint32](t, s, m.Rows.Buffer, 5); fault == nil || fault.Item != 5 || got[4] != 5 {
		t.Errorf("got %v and %v", got, fault)
	}
}

func TestItemsReadWhatAnInputHeldBeforeTheyWroteToIt(t *testing.T) {
	f := function(1).Op(LocalGet, 1).Op(LocalGet, 2).Load(ir.I32, 0).I32(1).Op(I32Add).Store(ir.I32, 0)
	s := newSession(t)
	m := rowsOf(t, s, 5, 0, 0)
	m.Arguments = []kernel.Argument{{Type: custom.Input, Buffer: m.Rows.Buffer, Size: 12}}
	err := custom.Run(s, encode(f), m)
	if got := download[uint32](t, s, m.Rows.Buffer, 3); err != nil || !slices.Equal(got, []uint32{6, 6, 6}) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestQueueNamesTheFirstMapWithAFault(t *testing.T) {
	copying := func() *Function { return element(function(1).Op(LocalGet, 1), 2).Store(ir.I32, 0) }
	kernels := []*custom.Kernel{open(t, copying()), open(t, copying())}
	s := newSession(t)
	q, maps := custom.NewQueue(s), []*kernel.Map{}
	for i, length := range []int{2, 2, 2, 1, 1, 2} {
		maps = append(maps, rowsOf(t, s, 0, 0))
		maps[i].Arguments = []kernel.Argument{input(t, s, slices.Repeat([]uint32{9}, length)...)}
	}
	for i, m := range maps {
		if err := q.Map(kernels[i%2], m); err != nil {
			t.Fatal(err)
		}
	}
	fault, _ := errors.AsType[*custom.Fault](q.Close())
	if got := download[uint32](t, s, maps[2].Rows.Buffer, 2); fault == nil || fault.Map != 3 || got[1] != 9 {
		t.Errorf("got %v and %+v", got, fault)
	}
}

func TestGuestCannotReachTheReport(t *testing.T) {
	for _, isBefore := range []bool{true, false} {
		s := newSession(t)
		m := countdownOver(t, s, []uint32{1})
		q, fill := custom.NewQueue(s), &kernel.Command{Op: kernel.Fill, Dst: kernel.Operand{Buffer: 4}, M: 1, N: 1}
		m.Fuel = 100
		steps := []func() error{func() error { return q.Add(fill) }, func() error { return q.Map(open(t, countdown()), m) }}
		if !isBefore {
			slices.Reverse(steps)
		}
		err := errors.Join(steps[0](), steps[1](), q.Close())
		if err == nil || !strings.Contains(err.Error(), "no buffer 4") {
			t.Errorf("got %v", err)
		}
	}
}

// A forger is a device whose reads give fixed bytes.
type forger struct {
	*device.Session
	with byte
}

func (f forger) Read(_ kernel.Buffer, _ uint64, p []byte) error {
	copy(p, bytes.Repeat([]byte{f.with}, len(p)))
	return nil
}

func TestForgedReportIsRefused(t *testing.T) {
	for _, with := range []byte{0, 1, 0xff} {
		s := newSession(t)
		err := custom.Run(forger{s, with}, encode(countdown()), countdownOver(t, s, []uint32{1}))
		if err == nil || !strings.Contains(err.Error(), "impossible") {
			t.Errorf("with bytes of %d: %v", with, err)
		}
	}
}

// The search must not free its backups before the commands that undo the last attempt have run.
func TestEndlessItemWithASumIsAFault(t *testing.T) {
	s := newSession(t)
	m := countdownOver(t, s, []uint32{1, 0})
	m.KeepsRows = true
	err := custom.Run(s, encode(countdown()), m)
	if fault, _ := errors.AsType[*custom.Fault](err); fault == nil || fault.Item != 1 {
		t.Errorf("got %v", err)
	}
}

// Items that fault count as their limit, so these cost all that one list may.
func TestLargestLaunchIsCharged(t *testing.T) {
	const items = 1 << 10
	s := newSession(t)
	m := &kernel.Map{Items: items, Fuel: uint32(kernel.MaxFLOP/items - kernel.ItemFLOP(0, 0))}
	err := custom.Run(s, encode(function(0).I32(0).Load(ir.I32, 0).Op(LocalSet, 2)), m)
	if _, isFault := errors.AsType[*custom.Fault](err); !isFault || s.Spent().FLOP < kernel.MaxFLOP {
		t.Errorf("the items have cost %d FLOP: %v", s.Spent().FLOP, err)
	}
}
