//! The programs of the expression kernel.

use crate::op::{BinaryFunc, Comparison, UnaryFunc};

const MAX_PROGRAM: usize = 40;
const MAX_PLANES: u8 = 8;

const CONSTANT: u8 = 1;
const SELECT: u8 = 2;
const DUP: u8 = 3;
const LOAD: u8 = 0x20;
const UNARY: u8 = 0x40;
const BINARY: u8 = 0x60;
const INVALID: u8 = 0xff;

/// An elementwise formula for [`crate::op::Expression`]. The operators `+`, `-`, `*` and `/` combine it
/// with a formula or an `f32`.
///
/// Its program may have 40 bytes, of which a constant takes five and any other step one. It may have
/// four values on the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expr {
    /// A program that reaches the last byte is too long, and stops growing.
    code: [u8; MAX_PROGRAM + 1],
    size: usize,
}

impl Default for Expr {
    fn default() -> Expr {
        Expr { code: [0; MAX_PROGRAM + 1], size: 0 }
    }
}

impl Expr {
    /// Returns the element of operand `a`. An operand holds up to eight tensors of one shape, one after
    /// the other, and `plane` selects among them.
    pub fn load_a(plane: u8) -> Expr {
        Expr::load(0, plane)
    }

    /// Like [`Expr::load_a`], for operand `b`.
    pub fn load_b(plane: u8) -> Expr {
        Expr::load(1, plane)
    }

    /// Like [`Expr::load_a`], for operand `c`.
    pub fn load_c(plane: u8) -> Expr {
        Expr::load(2, plane)
    }

    /// Returns a number.
    pub fn constant(v: f32) -> Expr {
        Expr::step(CONSTANT).append(&v.to_le_bytes())
    }

    /// Returns f(self). The device refuses a function that has parameters.
    pub fn apply(self, f: UnaryFunc) -> Expr {
        self.append(&[UNARY + f as u8])
    }

    /// Returns f(self, y).
    pub fn combine(self, f: BinaryFunc, y: Expr) -> Expr {
        self.binary(f as u8, y)
    }

    /// Returns 1 where the comparison of `self` with `y` holds, and 0 elsewhere.
    pub fn compare(self, comparison: Comparison, y: Expr) -> Expr {
        self.binary(comparison as u8, y)
    }

    /// Returns `no` where `self` is zero, and `yes` elsewhere.
    pub fn select(self, yes: Expr, no: Expr) -> Expr {
        self.append(yes.bytes()).append(no.bytes()).append(&[SELECT])
    }

    pub(crate) fn encode(self) -> [u32; 10] {
        let program = if self.size > MAX_PROGRAM { Expr::step(INVALID) } else { self };
        let mut params = [0; 10];
        for (i, &byte) in program.bytes().iter().enumerate() {
            params[i / 4] |= u32::from(byte) << (i % 4 * 8);
        }
        params
    }

    fn step(opcode: u8) -> Expr {
        Expr::default().append(&[opcode])
    }

    fn load(operand: u8, plane: u8) -> Expr {
        Expr::step(if plane < MAX_PLANES { LOAD + MAX_PLANES * operand + plane } else { INVALID })
    }

    fn binary(self, function: u8, y: Expr) -> Expr {
        let y = if self == y { Expr::step(DUP) } else { y };
        self.append(y.bytes()).append(&[BINARY + function])
    }

    fn bytes(&self) -> &[u8] {
        &self.code[..self.size]
    }

    fn append(mut self, bytes: &[u8]) -> Expr {
        let n = bytes.len().min(self.code.len() - self.size);
        self.code[self.size..][..n].copy_from_slice(&bytes[..n]);
        self.size += n;
        self
    }
}

macro_rules! operator {
    ($name:ident, $method:ident) => {
        impl std::ops::$name for Expr {
            type Output = Expr;
            fn $method(self, y: Expr) -> Expr {
                self.combine(BinaryFunc::$name, y)
            }
        }

        impl std::ops::$name<f32> for Expr {
            type Output = Expr;
            fn $method(self, y: f32) -> Expr {
                self.combine(BinaryFunc::$name, Expr::constant(y))
            }
        }

        impl std::ops::$name<Expr> for f32 {
            type Output = Expr;
            fn $method(self, y: Expr) -> Expr {
                Expr::constant(self).combine(BinaryFunc::$name, y)
            }
        }
    };
}

operator!(Add, add);
operator!(Sub, sub);
operator!(Mul, mul);
operator!(Div, div);
