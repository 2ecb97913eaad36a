package conformance

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"idlemesh/gpu/kernel"
)

// weights returns the test cases for the GGUF weight types.
func weights() (all []testCase) {
	for _, t := range kernel.WeightTypes() {
		f := t.Format()
		for _, s := range [][3]int{{1, 1, 1}, {1, 37, 6}, {4, 9, 3}, {5, 35, 5}, {270, 3, 1}} {
			all = append(all, weightProduct(t, s[0], s[1], s[2]*f.Elements))
		}
		lanes, chain := weightProduct(t, 9, 5, 2*f.Elements), weightProduct(t, 1, 5, 2*f.Elements)
		lanes.c.Flags, chain.c.Flags = kernel.Lanes, kernel.Chain
		all = append(all, lanes, chain, weightGradient(t, 0, 1, f.Elements, 1),
			weightGradient(t, kernel.Accumulate, 5, 2*f.Elements, 21))
		n := 3 * f.Elements
		table, values := randomWeights(t, 5*n)
		c := kernel.Command{
			Op: kernel.GetRows, M: 3, N: uint32(n), K: 5, A: kernel.Operand{Type: t},
			B: kernel.Operand{Type: kernel.I32},
		}
		all = append(all,
			testCase{name: f.Name, c: c, in: [4][]uint32{make([]uint32, 3*n), table, indices([]int{4, 1, 5})},
				bits: [4][]uint32{
					slices.Concat(words(values[4*n:]), words(values[n:2*n]), slices.Repeat([]uint32{0x7fc00000}, n)),
				}})
	}
	return append(all, weightGradient(kernel.Q80, 0, 3, 32, 800))
}

// randomWeights returns random blocks of type t and the n values that they decode to, all below 100 in magnitude.
func randomWeights(t kernel.DType, n int) (w []uint32, values []float64) {
	r, f := rand.NewChaCha8([32]byte{byte(t)}), t.Format()
	b, v := make([]byte, (f.Size(n)+3)&^3), make([]float32, f.Elements)
	if f.Group == 0 {
		f.Elements, f.Bytes, v = 1, 2, v[:1]
	}
	for len(values) < n {
		block := b[f.Size(len(values)):][:f.Bytes]
		r.Read(block)
		t.Expand(v, block)
		if slices.ContainsFunc(v, func(x float32) bool { return !(x > -100 && x < 100) }) {
			continue
		}
		for _, x := range v {
			values = append(values, float64(x))
		}
	}
	w = make([]uint32, len(b)/4)
	binary.Decode(b, binary.LittleEndian, w)
	return w, values
}

func weightProduct(t kernel.DType, m, n, k int) testCase {
	c := kernel.Command{
		Op: kernel.GemmGGUF, M: uint32(m), N: uint32(n), K: uint32(k), B: kernel.Operand{Type: t},
		Params: [10]uint32{kernel.QuantizedGemmBeta: f32(0.5)},
	}
	if n > 30 {
		c.Flags = kernel.FlagReLU
	}
	before, a, bias := numbers(71, m*n), numbers(72, m*k), numbers(73, n)
	blocks, b := randomWeights(t, n*k)
	tr := testCase{
		name: fmt.Sprint(t.Format().Name, []int{m, n, k}), c: c,
		in: [4][]uint32{words(before), words(a), blocks, words(bias)},
	}
	if t.Format().Group > 0 {
		roundToQ8(a)
	}
	for i, old := range before {
		sum := approx{old/2 + bias[i%n], math.Abs(old) + math.Abs(bias[i%n])}
		for e := range k {
			p := a[i/n*k+e] * b[i%n*k+e]
			sum = approx{sum.v + p, sum.size + math.Abs(p)}
		}
		if c.Flags == kernel.FlagReLU {
			sum.v = max(sum.v, 0)
		}
		tr.want = append(tr.want, sum)
	}
	return tr
}

// weightGradient returns a case of GemmGGUFBack in which the rows of A are padded.
func weightGradient(t kernel.DType, flags uint16, m, n, k int) testCase {
	ld := k + 3
	before, a := numbers(74, m*n), numbers(75, (m-1)*ld+k)
	blocks, b := randomWeights(t, k*n)
	tr := testCase{
		name: fmt.Sprint(t.Format().Name, []int{m, n, k}), in: [4][]uint32{words(before), words(a), blocks},
		c: kernel.Command{Op: kernel.GemmGGUFBack, Flags: flags, M: uint32(m), N: uint32(n), K: uint32(k),
			B: kernel.Operand{Type: t}, Params: [10]uint32{kernel.GemmLeadA: uint32(ld)}},
	}
	for i, old := range before {
		var sum approx
		if flags == kernel.Accumulate {
			sum = approx{old, math.Abs(old)}
		}
		for e := range k {
			p := a[i/n*ld+e] * b[e*n+i%n]
			sum = approx{sum.v + p, sum.size + math.Abs(p)}
		}
		tr.want = append(tr.want, sum)
	}
	return tr
}

// roundToQ8 replaces activations by the values that they have after quantization.
func roundToQ8(a []float64) {
	for at := 0; at < len(a); at += kernel.Block {
		q := quantized(a[at:at+kernel.Block], kernel.Q8)
		for e := range kernel.Block {
			a[at+e] = element(q, e, kernel.Q8)
		}
	}
}
