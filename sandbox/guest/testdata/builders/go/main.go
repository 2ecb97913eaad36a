// This module submits a command of every builder, oversized work and mistakes. Its siblings do the same in C and Rust.
package main

import (
	"fmt"
	"log"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/kernel/op"
	"idlemesh/sandbox/guest"
)

var buffers [4]kernel.Buffer

func operand(index int, t kernel.DType) kernel.Operand {
	return kernel.Operand{Buffer: buffers[index], Type: t}
}

func submit(cmds ...kernel.Command) {
	if _, err := op.SubmitAll(guest.Device{}, cmds...); err != nil {
		fmt.Println(err)
	}
}

func main() {
	kernel.RequireVersion9()
	var device guest.Device
	var err error
	for i := range buffers {
		if buffers[i], err = device.Alloc(1 << 28); err != nil {
			log.Fatal(err)
		}
	}
	x, y, z := op.LoadA(0), op.LoadB(1), op.LoadC(7)
	yes := x.Mul(x).Sub(op.Constant(1.5)).Apply(op.UnaryReLU)
	submit(samples(x.Compare(op.CompareLess, y).Select(yes, y.Div(z).Combine(op.BinaryMax, x)))...)

	dst, a, b := operand(0, kernel.F32), operand(1, kernel.BF16), operand(2, kernel.F32)
	submit(op.Gemm{Dst: dst, A: a, B: b, M: 4096, N: 4096, K: 4096}.Command())
	submit(op.Gemm{Dst: dst, A: a, B: b, M: 4099, N: 4000, K: 3000, Batch: 2, TransA: true}.Command())
	submit(op.Gemm{Dst: dst, A: a, B: b, M: 9, N: 4000, K: 3000, Batch: 999, BatchStrideA: 3, BatchStrideB: 5}.Command())
	submit(slices.Repeat([]kernel.Command{op.Fill{Dst: dst, Rows: 1, Cols: 1, Value: 0.1}.Command()}, 5000)...)

	// These commands rely on the builders' defaults.
	submit(op.Binary{Dst: dst, A: b, B: b, Shape: [4]uint32{2, 3, 4, 5}, Func: op.BinaryMul,
		BroadcastB: [4]bool{2: true}}.Command())
	submit(op.Gemm{Dst: dst, A: a, B: b, M: 2, N: 3, K: 5, Batch: 2, LeadA: 6, LeadB: 8, TransB: true}.Command())
	submit(op.Gemm{Dst: dst, A: a, B: b, M: 2, N: 3, K: 5, Batch: 2, BroadcastB: true}.Command())
	submit(op.SDPA{Dst: dst, Queries: b, KV: b, Tokens: 1, Heads: 1, HeadDim: 24, KVHeads: 1, Sequences: 1, KVRows: 1,
		Tiles: 1}.Command())
	submit(op.DeltaRule{Dst: dst, QKV: b, Decays: b, State: op.At(buffers[3]), Tokens: 3, Heads: 2, HeadDim: 16,
		KeyHeads: 1}.Command())

	polynomial := op.Constant(1)
	for range 5 {
		polynomial = polynomial.Mul(x).Add(op.Constant(2))
	}
	submit(op.Expression{Dst: dst, A: b, Shape: [4]uint32{1, 1, 1, 1}, Expr: polynomial}.Command())
	submit(op.Softmax{Dst: dst, X: a, Rows: 1, Cols: 1}.Command())
	if err := device.Read(buffers[0], 0, make([]byte, 4)); err != nil {
		log.Fatal(err)
	}
}
