package native

import (
	"fmt"
	"slices"
	"testing"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/device/internal/custom/wasm"
)

// Random kernels rarely meet a bound exactly, so these tests move each bound through all lanes of a gang.

const (
	itemLocal, argumentLocal, inputLocal, counterLocal = 0, 2, 3, 5

	loadByte, lessUnsigned, multiply, remainderUnsigned = 0x2d, 0x49, 0x6c, 0x70
	lists                                               = 3 // of cells
)

// caseOf returns the case of a kernel with one argument and two inputs, given a function that writes its code.
func caseOf(argument uint32, input []byte, write func(f *trial.Function)) trial.Case {
	f := &trial.Function{Params: slices.Repeat([]ir.Type{ir.I32}, 5), Locals: []ir.Type{ir.I32}}
	write(f)
	module := trial.Module{Functions: []*trial.Function{f}}
	return trial.Case{
		Code: module.Encode(), Arguments: []uint64{uint64(argument)}, Inputs: input, Second: make([]byte, 4),
		Items: 3 * Lanes, RowSize: 4, Fuel: 1 << 16,
	}
}

func counting(size uint32) (b []byte) {
	for i := range size {
		b = append(b, byte(i+1))
	}
	return b
}

// strider returns a kernel whose items load from the positions first, first+stride and so on of an input, if a test of
// the position passes. They load bytes if the stride is 1, and otherwise words.
func strider(size, first uint32, stride int32, test func(f *trial.Function)) trial.Case {
	c := caseOf(first, counting(size), func(f *trial.Function) {
		f.Op(trial.LocalGet, itemLocal).I32(uint32(stride)).Op(multiply).Op(trial.LocalGet, argumentLocal)
		f.Op(trial.I32Add).Op(trial.LocalTee, counterLocal)
		test(f)
		f.Op(trial.If, trial.Void).I32(0).Op(trial.LocalGet, counterLocal).Op(trial.LocalGet, inputLocal).Op(trial.I32Add)
		if stride == 1 {
			f.Op(loadByte, 0, 0)
		} else {
			f.Load(ir.I32, 0)
		}
		f.Store(ir.I32, wasm.RowAddress).Op(trial.End)
	})
	c.Items = size + Lanes
	return c
}

func TestNeighbouringLoadsEndWithTheirInput(t *testing.T) {
	requireMachineCode(t)
	const size = 8 * Lanes
	for name, test := range map[string]func(f *trial.Function){
		"no test":                     func(f *trial.Function) { f.Op(trial.Drop).I32(1) },
		"a test that replaces checks": func(f *trial.Function) { f.I32(size).Op(lessUnsigned) },
		"an opaque test": func(f *trial.Function) {
			f.I32(1<<21 + 1).Op(multiply).I32(1<<21 - 1).Op(trial.I32And).I32(size).Op(lessUnsigned)
		},
	} {
		for _, stride := range []int32{1, 4, -4, 8} {
			for shift := range uint32(Lanes) {
				first := shift * uint32(max(stride, -stride))
				if stride < 0 {
					first = size - 4 - first
				}
				requireInterpreters(t, fmt.Sprint(name, stride, shift), strider(size, first, stride, test))
			}
		}
	}
}

func TestColumnsWrapInEveryLane(t *testing.T) {
	requireMachineCode(t)
	for _, width := range []uint32{32, 37} {
		for first := range uint32(Lanes + 1) {
			c := caseOf(width, nil, func(f *trial.Function) {
				f.I32(0).Op(trial.LocalGet, itemLocal).Op(trial.LocalGet, argumentLocal).Op(remainderUnsigned)
				f.Op(trial.LocalTee, counterLocal).Store(ir.I32, wasm.RowAddress)
				f.Op(trial.LocalGet, counterLocal).I32(20).Op(trial.I32Eq).Op(trial.If, trial.Void)
				f.I32(0).I32(width).Store(ir.I32, wasm.RowAddress).Op(trial.End)
			})
			c.Inputs, c.First, c.Items = counting(4), first, 2*width
			requireInterpreters(t, fmt.Sprint(width, first), c)
		}
	}
}

// The gangs give up between the accumulations, or start again after them because the item's column wraps.
func TestCellsGetOnlyWhatPrecedesTheEndOfTheFuel(t *testing.T) {
	requireMachineCode(t)
	for _, iterations := range []uint32{4, 40} {
		c := caseOf(iterations, counting(4), func(f *trial.Function) {
			f.Op(trial.Loop, trial.Void)
			for list := range uint32(lists) {
				f.I32(0).Op(trial.LocalGet, counterLocal).Op(trial.I64ExtendU).Op(trial.Call, list)
			}
			f.Op(trial.LocalGet, counterLocal).I32(1).Op(trial.I32Add).Op(trial.LocalTee, counterLocal)
			f.Op(trial.LocalGet, argumentLocal).Op(lessUnsigned).Op(trial.BrIf, 0).Op(trial.End)
			f.I32(0).Op(trial.LocalGet, itemLocal).I32(33).Op(remainderUnsigned).Store(ir.I32, wasm.RowAddress)
		})
		c.First = 30
		for _, c.Fuel = range []uint32{1, 100, 200, 300, 400, 1 << 16} {
			requireInterpreters(t, fmt.Sprint(iterations, c.Fuel), c)
		}
	}
}

// shifter returns a kernel that moves the values of type t in its row down by one, and puts the item's number at the
// end. Only items with an odd number do that.
func shifter(t ir.Type, rowSize uint32, keepsRows bool) trial.Case {
	c := caseOf(0, counting(4), func(f *trial.Function) {
		at, size := uint32(wasm.RowAddress), uint32(t.Bits()/8)
		f.Op(trial.LocalGet, itemLocal).I32(1).Op(trial.I32And).Op(trial.If, trial.Void)
		for ; at+2*size <= wasm.RowAddress+rowSize; at += size {
			f.I32(0).I32(0).Load(t, at+size).Store(t, at)
		}
		f.I32(0).Op(trial.LocalGet, itemLocal)
		if t == ir.I64 {
			f.Op(trial.I64ExtendU)
		}
		f.Store(t, at).Op(trial.End)
	})
	c.RowSize, c.KeepsRows = rowSize, keepsRows
	return c
}

func TestVectorsKeepRowsOfEverySize(t *testing.T) {
	requireMachineCode(t)
	for _, words := range []uint32{1, 2, 3, 4, 5, 6, 8, 9, 16, 17, 18, 20, 100} {
		for i, typ := range []ir.Type{ir.I32, ir.I32, ir.I64, ir.I64} {
			name := fmt.Sprint(words, " words as ", typ)
			if int(32*words) >= typ.Bits() && !requireInterpreters(t, name, shifter(typ, 4*words, i%2 == 0)) {
				t.Errorf("%s: the kernel has not run in vectors", name)
			}
		}
	}
}

func TestBranchThatNoItemTakesChangesNothing(t *testing.T) {
	requireMachineCode(t)
	const clz, ctz, popcnt, words = 0x67, 0x68, 0x69, 16
	for _, count := range []byte{clz, ctz, popcnt} {
		c := caseOf(0, counting(4), func(f *trial.Function) {
			for word := range uint32(words) {
				f.I32(0).I32(7).Store(ir.I32, wasm.RowAddress+4*word)
			}
			f.Op(trial.LocalGet, itemLocal).Op(trial.LocalGet, itemLocal).Op(multiply).Op(trial.LocalTee, counterLocal)
			f.I32(3).Op(trial.I32Eq).Op(trial.If, trial.Void) // No square is 3.
			f.Op(trial.LocalGet, itemLocal).Op(count).Op(trial.LocalTee, counterLocal)
			f.Op(trial.If, trial.Void) // The store keeps the branch from becoming a selection.
			f.I32(0).I32(1).Store(ir.I32, wasm.RowAddress+4).Op(trial.End).Op(trial.End)
			f.I32(0).Op(trial.LocalGet, counterLocal).Store(ir.I32, wasm.RowAddress)
		})
		c.RowSize = 4 * words
		if !requireInterpreters(t, count, c) {
			t.Error("the kernel has not run in vectors")
		}
	}
}
