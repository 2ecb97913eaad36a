//! This module does the same as its sibling in Go.

use idlemesh::op::{self, BinaryFunc, Comparison, Expr, UnaryFunc};
use idlemesh::{ops, submit_all, Buffer, Command};

fn submit(list: &[Command]) {
    if let Err(refusal) = submit_all(list) {
        println!("{}", refusal);
    }
}

fn main() {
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

    let polynomial = (0..5).fold(Expr::constant(1.0), |p, _| p * x + 2.0);
    submit(&[op::Expression { dst, a: b, shape: [1; 4], expr: polynomial, ..Default::default() }.command()]);
    submit(&[op::Softmax { dst, x: a, rows: 1, cols: 1 }.command()]);
    buffers[0].read::<f32>(0, 1).unwrap();
}
