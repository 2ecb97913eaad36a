package cpu

import "golang.org/x/sys/cpu"

// supportedSets returns the instruction sets of this CPU, fastest first. Their kernels perform the same operations as
// the plain Go code, on several sums at once, so the results are bit-identical.
func supportedSets() (sets []instructionSet) {
	x := &cpu.X86
	if !x.HasAVX2 || !x.HasFMA {
		return nil
	}
	add := func(name, how string, f features) { sets = append(sets, instructionSet{name, how, f}) }
	if x.HasAVX512F && x.HasAVX512BW && x.HasAVX512DQ && x.HasAVX512VL && x.HasBMI2 {
		if x.HasAVX512VNNI {
			add("AVX-512 VNNI", "AVX-512, AVX2 and FMA", features{simd: true, avx512: true, vnni: true})
		}
		add("AVX-512", "AVX-512 without VNNI, AVX2 and FMA", features{simd: true, avx512: true})
	}
	if x.HasAVXVNNI {
		add("AVX-VNNI", "AVX-VNNI, AVX2 and FMA", features{simd: true, avxVNNI: true})
	}
	add("AVX2", "AVX2 and FMA", features{simd: true})
	return sets
}
