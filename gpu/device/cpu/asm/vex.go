package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mmcloughlin/avo/ir"
	"github.com/mmcloughlin/avo/reg"
)

// avxVNNI is part of the name of every kernel for CPUs that have VNNI without AVX-512.
const avxVNNI = "AVXVNNI"

func isAVX512(isa string) bool { return strings.HasPrefix(isa, "AVX512") }

func isHigh(r reg.Register) bool {
	return reg.ToPhysical(r).PhysicalIndex() >= 16 && r.Kind() == reg.KindVector
}

// checkRegisters fails if a kernel without AVX-512 instructions has been given a register that only those can name. The
// assembler would encode it all the same, and the kernel would fault only on a CPU without AVX-512.
func checkRegisters(f *ir.Function) error {
	if slices.ContainsFunc(f.ISA, isAVX512) {
		return nil
	}
	for _, i := range f.Instructions() {
		if slices.ContainsFunc(i.Registers(), isHigh) {
			return fmt.Errorf("%s needs more than 16 vector registers", f.Name)
		}
	}
	return nil
}

// encodeAVXVNNI replaces each dot product of an AVX-VNNI kernel by the bytes of its VEX form, because Go's assembler
// emits only the EVEX form, which faults without AVX-512. It runs after register allocation, and fails if anything else
// in the kernel needs EVEX.
func encodeAVXVNNI(f *ir.Function) error {
	if !strings.Contains(f.Name, avxVNNI) {
		return nil
	}
	for _, i := range f.Instructions() {
		switch {
		case slices.ContainsFunc(i.Registers(), isHigh):
			return fmt.Errorf("%s needs more than 16 vector registers", f.Name)
		case dotProductOpcodes[i.Opcode] != 0:
			var n [3]int
			for j, operand := range i.Operands {
				if _, err := fmt.Sscanf(operand.Asm(), "Y%d", &n[j]); err != nil {
					return fmt.Errorf("%s: %s takes YMM registers, not %s", f.Name, i.Opcode, operand.Asm())
				}
			}
			*i = ir.Instruction{Opcode: vexDotProduct(i.Opcode, n[0], n[1], n[2])}
		case slices.ContainsFunc(i.ISA, isAVX512):
			return fmt.Errorf("%s: %s needs AVX-512", f.Name, i.Opcode)
		}
	}
	f.ISA = append(slices.DeleteFunc(f.ISA, isAVX512), avxVNNI)
	return nil
}

var dotProductOpcodes = map[string]int{"VPDPBUSD": 0x50, "VPDPWSSD": 0x52}

// vexDotProduct returns VEX.256.66.0F38.W0 with an opcode, for three registers. The prefix holds their bits inverted.
func vexDotProduct(name string, b, a, sum int) string {
	const prefix, noIndex, map0F38, length256, implied66, direct = 0xc4, 0x40, 2, 4, 1, 0xc0
	first := (^sum&8)<<4 | noIndex | (^b&8)<<2 | map0F38
	second := (^a&15)<<3 | length256 | implied66
	modRM := direct | (sum&7)<<3 | b&7
	return fmt.Sprintf("LONG $%#x; BYTE $%#x // %s Y%d, Y%d, Y%d",
		prefix|first<<8|second<<16|dotProductOpcodes[name]<<24, modRM, name, b, a, sum)
}
