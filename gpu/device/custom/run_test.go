package custom_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/device/internal/custom/ir"
	. "idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/kernel"
)

func newSession(t *testing.T) *device.Session {
	d, err := device.Open("cpu", 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d.Session(0, kernel.Reference{FLOPS: 1e12, Bandwidth: 1e12})
}

func upload(t *testing.T, s *device.Session, values any) kernel.Buffer {
	data, _ := binary.Append(nil, binary.LittleEndian, values)
	b, err := s.Alloc(uint64(len(data)))
	if err = errors.Join(err, s.Write(b, 0, data)); err != nil {
		t.Fatal(err)
	}
	return b
}

func download[T any](t *testing.T, s *device.Session, b kernel.Buffer, n int) []T {
	values := make([]T, n)
	data := make([]byte, binary.Size(values))
	if err := s.Read(b, 0, data); err != nil {
		t.Fatal(err)
	}
	binary.Decode(data, binary.LittleEndian, values)
	return values
}

// function returns the start of a kernel with some i32 arguments.
func function(arguments int) *Function {
	return &Function{Params: slices.Repeat([]ir.Type{ir.I32}, 2+arguments), Locals: []ir.Type{ir.I32}}
}

func encode(functions ...*Function) []byte { return (&Module{Functions: functions}).Encode() }

// countdown returns a kernel whose item i takes input[i] iterations, and then stores that number and adds it to a sum.
func countdown() *Function {
	f := function(1)
	count := func() { f.Op(LocalGet, 0).I32(2).Op(I32Shl).Op(LocalGet, 2).Op(I32Add).Load(ir.I32, 0) }
	f.Op(LocalGet, 1)
	count()
	f.Op(LocalTee, 3).Store(ir.I32, 0)
	f.I32(0).Op(LocalGet, 3).Op(I64ExtendU).Op(Call, 0)
	return f.Op(Loop, Void).Op(LocalGet, 3).I32(1).Op(I32Sub).Op(LocalTee, 3).Op(BrIf, 0).Op(End)
}

func countdownOver(t *testing.T, s *device.Session, counts []uint32) *kernel.Map {
	return &kernel.Map{
		Items: uint32(len(counts)), Rows: kernel.Operand{Buffer: upload(t, s, make([]uint32, len(counts)))}, RowSize: 4,
		Cells: kernel.Operand{Buffer: upload(t, s, []int64{7})}, Sums: 1,
		Arguments: []kernel.Argument{{Type: custom.Input, Buffer: upload(t, s, counts), Size: 4 * uint64(len(counts))}},
	}
}

func runJoined(s *device.Session, code []byte, m *kernel.Map) (custom.Usage, error) {
	k, err := custom.Open(code)
	if err != nil {
		return custom.Usage{}, err
	}
	return k.RunJoined(s, m)
}

func TestRunFindsALimitAndCountsEachItemOnce(t *testing.T) {
	counts, sum := make([]uint32, 20_000), int64(7)
	for i := range counts {
		counts[i] = uint32(1 + i/10)
		sum += int64(counts[i])
	}
	s := newSession(t)
	m := countdownOver(t, s, counts)
	usage, err := runJoined(s, encode(countdown()), m)
	if err != nil {
		t.Fatal(err)
	}
	if rows := download[uint32](t, s, m.Rows.Buffer, len(counts)); !slices.Equal(rows, counts) {
		t.Error("the rows are wrong")
	}
	if got := download[int64](t, s, m.Cells.Buffer, 1)[0]; got != sum {
		t.Errorf("the sum is %d, want %d", got, sum)
	}
	// The start takes 50, and an iteration 5.
	if want := uint32(50 + 5*2000); usage.MostFuel != want || m.Estimate < want || m.Estimate > want*5/4 {
		t.Errorf("the items used %d and the estimate is %d, want %d", usage.MostFuel, m.Estimate, want)
	}
	if paid, least := s.Spent().FLOP, uint64(m.Items)*uint64(usage.MostFuel); paid > 2*least {
		t.Errorf("the search has cost %d FLOP, and the best limit would cost %d", paid, least)
	}
	if held := len(s.Save().Buffers); held != 3 {
		t.Errorf("%d buffers remain, want the caller's 3", held)
	}
}

func TestFaultNamesTheItemAndTheLine(t *testing.T) {
	f := countdown()
	code := encode(f)
	start, loop := bytes.Index(code, f.Code), bytes.Index(f.Code, []byte{Loop, Void})
	code = custom.WithLines(code, []custom.Line{{start, "main.c:3", ""}, {start + loop, "main.c:5", ""}})
	for want, change := range map[string]func(*kernel.Map){
		"main.c:5: kernel trial: item 2: it has not ended after":     func(*kernel.Map) {},
		"main.c:5: kernel trial: item 1: it needs more fuel":         func(m *kernel.Map) { m.Fuel = 100 },
		"main.c:3: kernel trial: item 1: it reads outside":           func(m *kernel.Map) { m.Arguments[0].Size = 4 },
		"main.c:3: kernel trial: item 0: an accumulator has no cell": func(m *kernel.Map) { m.Sums = 0 },
		"main.c:3: kernel trial: item 0: it writes outside its stack, and its row has no bytes": func(m *kernel.Map) {
			m.RowSize = 0
		},
		"kernel trial: argument 1 is a 64-bit float, and the kernel takes a 32-bit integer": func(m *kernel.Map) {
			m.Arguments[0].Type = custom.F64
		},
		"kernel trial: it takes 1 arguments":         func(m *kernel.Map) { m.Arguments = nil },
		"kernel trial: a row has 6 bytes":            func(m *kernel.Map) { m.RowSize = 6 },
		"kernel trial: its inputs exceed":            func(m *kernel.Map) { m.Arguments[0].Size = 1 << 63 },
		"kernel trial: it may have at most 1048576":  func(m *kernel.Map) { m.Minima = 1 << 20 },
		"kernel trial: an item may have at most":     func(m *kernel.Map) { m.Fuel = 1<<28 + 1 },
		"kernel trial: the number of an item must":   func(m *kernel.Map) { m.First = 1<<32 - 1 },
		"kernel trial: submit: command 2: invalid k": func(m *kernel.Map) { m.Rows.Offset = 4 },
	} {
		s := newSession(t)
		m := countdownOver(t, s, []uint32{1, 50, 0}) // The last takes 2^32 iterations.
		change(m)
		if _, err := runJoined(s, code, m); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestInputsOfAnySizeAreJoined(t *testing.T) {
	const load8 = 0x2d
	f := function(2).Op(LocalGet, 1)
	for _, input := range []uint32{2, 3} {
		f.Op(LocalGet, input).Op(LocalGet, 0).Op(I32Add).Op(load8, 0, 0)
	}
	f.Op(I32Add).Store(ir.I32, 0)
	s := newSession(t)
	m := &kernel.Map{Items: 5, Rows: kernel.Operand{Buffer: upload(t, s, make([]uint32, 5))}, RowSize: 4}
	for _, input := range [][]byte{{1, 2, 3, 4, 5}, {10, 20, 30, 40, 50, 60, 70}} {
		m.Arguments = append(m.Arguments,
			kernel.Argument{Type: custom.Input, Buffer: upload(t, s, input), Size: uint64(len(input))})
	}
	if _, err := runJoined(s, encode(f), m); err != nil {
		t.Fatal(err)
	}
	if got := download[uint32](t, s, m.Rows.Buffer, 5); !slices.Equal(got, []uint32{11, 22, 33, 44, 55}) {
		t.Errorf("got %v", got)
	}
}

func TestCheckRefusesWithTheReason(t *testing.T) {
	const callIndirect, memoryGrow, vectorPrefix = 0x11, 0x40, 0xfd
	repeated := func(f *Function, n int) *Function {
		f.Code = bytes.Repeat(f.Code, n)
		return f
	}
	doubling := []*Function{function(0).Op(Call, FirstFunction+1)}
	for i := range uint32(60) {
		doubling = append(doubling, repeated(new(Function).Op(Call, FirstFunction+2+i), 2))
	}
	branches := repeated(function(0).Op(LocalGet, 0).Op(BrIf, 0), 10_000)
	branches.Locals = slices.Repeat([]ir.Type{ir.I32}, 2000)
	nested := repeated(function(0).Op(Block, Void), 1001)
	nested.Code = append(nested.Code, bytes.Repeat([]byte{End}, 1001)...)
	with := func(m Module) []byte {
		m.Functions = []*Function{function(0)}
		return m.Encode()
	}
	for want, code := range map[string][]byte{
		"not a Wasm module":             []byte("__kernel void f() {}"),
		"it ends within a section":      encode(countdown())[:60],
		"it is recursive":               encode(function(0).Op(LocalGet, 0).Op(LocalGet, 1).Op(Call, FirstFunction)),
		"through a pointer":             encode(function(0).Op(callIndirect, 0, 0)),
		"it allocates memory":           encode(function(0).Op(memoryGrow, 0)),
		"SIMD":                          encode(function(0).Op(vectorPrefix, 0)),
		"other than the stack pointer":  encode(function(0).Op(GlobalGet, 1)),
		"lacks an operand":              encode(function(0).Op(Drop)),
		"the type f32 instead of i32":   encode(function(0).Const(ir.F32, 0).Op(BrIf, 0)),
		"must take a 32-bit item":       encode(new(Function)),
		"calls the host function":       bytes.Replace(encode(countdown()), []byte("add"), []byte("log"), 1),
		"more than 64 arguments":        encode(function(65)),
		"more than 50000 instructions":  encode(append(doubling, new(Function))...),
		"too many branches":             encode(branches),
		"more than 1000 blocks":         encode(nested),
		"more than 2048 locals":         encode(&Function{Params: function(0).Params, Locals: make([]ir.Type, 2047)}),
		"a stack of 8200 bytes":         with(Module{StackSize: 8200}),
		"may span at most 262144 bytes": with(Module{Constants: make([]byte, 256<<10+1)}),
		"at most 1048576 are allowed":   with(Module{Constants: make([]byte, 1<<20)}),
	} {
		if _, err := custom.Check(code); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestCallThatCannotReturnIsNotChecked(t *testing.T) {
	const callIndirect = 0x11
	code := encode(function(0).Op(Call, FirstFunction+1).Op(Unreachable), new(Function).Op(callIndirect, 0, 0))
	err := custom.Run(newSession(t), code, &kernel.Map{First: 9, Items: 1})
	if fault := new(custom.Fault); !errors.As(err, &fault) || fault.Item != 9 {
		t.Errorf("got %v", err)
	}
}

func TestEmbeddedKernelsComeBack(t *testing.T) {
	first, second := encode(countdown()), encode(function(0))
	module := custom.Embed(custom.Embed(encode(function(1)), first), second)
	if got := custom.Embedded(module); !slices.EqualFunc(got, [][]byte{first, second}, bytes.Equal) {
		t.Errorf("got %x", got)
	}
}
