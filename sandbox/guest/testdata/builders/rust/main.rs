//! This module does the same as its sibling in Go.

use idlemesh::op::{self, BinaryFunc, Comparison, Expr, UnaryFunc};
use idlemesh::{ops, submit_all, Buffer, Command};

fn submit(list: &[Command]) {
    if let Err(refusal) = submit_all(list) {
        println!("{}", refusal);
    }
}

fn main() {
    idlemesh::require_version9();
    let buffers = [(); 4].map(|_| Buffer::alloc(1 << 28).unwrap());
    let operand = |index: usize, kind| buffers[index].at().typed(kind);
    let (x, y, z) = (Expr::load_a(0), Expr::load_b(1), Expr::load_c(7));
    let yes = (x * x - 1.5).apply(UnaryFunc::ReLU);
    let formula = x.compare(Comparison::Less, y).select(yes, (y / z).combine(BinaryFunc::Max, x));
    submit(&include!("samples.rs"));

    let (dst, a, b) = (buffers[0].at(), operand(1, ops::TYPE_BF16), buffers[2].at());
    let gemm = op::Gemm { dst, a, b, ..Default::default() };
    submit(&[op::Gemm { m: 4096, n: 4096, k: 4096, ..gemm }.command()]);
    submit(&[op::Gemm { m: 4099, n: 4000, k: 3000, batch: 2, trans_a: true, ..gemm }.command()]);
    submit(&[op::Gemm { m: 9, n: 4000, k: 3000, batch: 999, batch_stride_a: 3, batch_stride_b: 5, ..gemm }.command()]);
    submit(&vec![op::Fill { dst, rows: 1, cols: 1, value: 0.1 }.command(); 5000]);

    let binary = op::Binary { dst, a: b, b, shape: [2, 3, 4, 5], func: BinaryFunc::Mul, ..Default::default() };
    submit(&[op::Binary { broadcast_b: [false, false, true, false], ..binary }.command()]);
    submit(&[op::Gemm { m: 2, n: 3, k: 5, batch: 2, lead_a: 6, lead_b: 8, trans_b: true, ..gemm }.command()]);
    submit(&[op::Gemm { m: 2, n: 3, k: 5, batch: 2, broadcast_b: true, ..gemm }.command()]);
    let sdpa = op::SDPA { dst, queries: b, kv: b, tokens: 1, heads: 1, head_dim: 24, ..Default::default() };
    submit(&[op::SDPA { kv_heads: 1, sequences: 1, kv_rows: 1, tiles: 1, ..sdpa }.command()]);
    let delta = op::DeltaRule { dst, qkv: b, decays: b, state: buffers[3].at(), ..Default::default() };
    submit(&[op::DeltaRule { tokens: 3, heads: 2, head_dim: 16, key_heads: 1, ..delta }.command()]);

    let polynomial = (0..5).fold(Expr::constant(1.0), |p, _| p * x + 2.0);
    submit(&[op::Expression { dst, a: b, shape: [1; 4], expr: polynomial, ..Default::default() }.command()]);
    submit(&[op::Softmax { dst, x: a, rows: 1, cols: 1 }.command()]);
    buffers[0].read::<f32>(0, 1).unwrap();
}
