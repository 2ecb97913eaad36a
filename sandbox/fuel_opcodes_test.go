package sandbox_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tetratelabs/wazero"

	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// An opcodeRange is an inclusive range of opcodes with the same prefix and the same size of immediates.
type opcodeRange struct {
	prefix     []byte
	from, to   uint64
	immediates int
}

// TestGoldenFuelOfOpcodes pins the cost of every load, store, numeric and SIMD instruction. TestGoldenFuel covers the
// other instructions.
func TestGoldenFuelOfOpcodes(t *testing.T) {
	misc, simd := []byte{0xfc}, []byte{0xfd}
	ranges := []opcodeRange{
		{nil, 0x28, 0x3e, 2}, {nil, 0x45, 0xc4, 0}, {misc, 0x00, 0x07, 0},
		{simd, 0x00, 0x0b, 2}, {simd, 0x0c, 0x0d, 16}, {simd, 0x0e, 0x14, 0}, {simd, 0x15, 0x22, 1},
		{simd, 0x23, 0x53, 0}, {simd, 0x54, 0x5b, 3}, {simd, 0x5c, 0x5d, 2}, {simd, 0x5e, 0xff, 0},
	}
	// An instruction that is not listed here costs one unit.
	pinned := map[string]uint64{
		"6d": 6, "6e": 6, "6f": 6, "70": 6, "7f": 10, "80": 10, "81": 10, "82": 10, // integer division
		"91": 5, "95": 4, "98": 2, "9f": 7, "a3": 5, "a6": 2, // sqrt, div and copysign
		"a8": 2, "a9": 2, "aa": 2, "ab": 2, "ae": 2, "af": 2, "b0": 2, "b1": 2, // truncation
		"fc00": 3, "fc01": 3, "fc02": 3, "fc03": 3, "fc04": 3, "fc05": 3, "fc06": 3, "fc07": 3, // saturation
		"fdd5": 4, "fde3": 6, "fde7": 5, "fdef": 9, "fdf3": 7, // i64x2.mul, and SIMD sqrt and div
		"fd5e": 2, "fd5f": 2, "fdf8": 2, "fdf9": 2, "fdfa": 2, "fdfb": 2, "fdfc": 2, "fdfd": 2, "fdfe": 2, "fdff": 2,
	}
	p := openPool(t, sandbox.Config{Start: worker.InProcess})
	validator := wazero.NewRuntimeWithConfig(t.Context(), wazero.NewRuntimeConfigInterpreter())
	defer validator.Close(t.Context())
	measured := 0
	for _, r := range ranges {
		for op := r.from; op <= r.to; op++ {
			name, instr := fmt.Sprintf("%x%02x", r.prefix, op), []byte{byte(op)}
			if r.prefix != nil {
				instr = do(r.prefix, uleb(op))
			}
			m, operandFuel, ok := applyOpcode(t, validator, do(instr, make([]byte, r.immediates)))
			if !ok { // Some SIMD opcodes are unassigned.
				continue
			}
			measured++
			used := fuelCase{name: name, module: m}.run(t, p)
			checkFuel(t, "opcode 0x"+name, used-operandFuel, max(pinned[name], 1))
		}
	}
	if want := 23 + 128 + 8 + 236; measured != want {
		t.Errorf("measured %d opcodes, want %d", measured, want)
	}
}

// applyOpcode returns a module that executes the instruction once, with the first constant operands that make the
// module valid. It also returns the fuel of those constants: one unit for each v128.const, and nothing for the others.
func applyOpcode(t *testing.T, validator wazero.Runtime, instr []byte) (m fuelModule, operandFuel uint64, ok bool) {
	v128 := do([]byte{0xfd, 0x0c}, make([]byte, 16))
	ones := [][]byte{i32(1), i64(1), {0x43, 0, 0, 0x80, 0x3f}, {0x44, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f}, v128}
	lists := [][][]byte{nil, {v128, v128, v128}}
	for _, a := range ones {
		lists = append(lists, [][]byte{a}, [][]byte{a, a}, [][]byte{i32(1), a}, [][]byte{v128, a})
	}
	for _, results := range [][]byte{drop, nil} {
		for _, operands := range lists {
			m = fuelModule{start: do(do(operands...), instr, results)}
			if _, err := validator.CompileModule(t.Context(), m.wasm()); err != nil {
				continue
			}
			for _, o := range operands {
				if slices.Equal(o, v128) {
					operandFuel++
				}
			}
			return m, operandFuel, true
		}
	}
	return m, 0, false
}
