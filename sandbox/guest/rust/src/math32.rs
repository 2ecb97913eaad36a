//! Functions of `f32` for own kernels.
//!
//! The methods `exp`, `ln` and `sin` of `f32` compute in `f64`, which costs a kernel 32 times the fuel. These functions
//! use only `f32` and integers, and branch only for an angle of 1,024 or more. They have the bits and the errors of Go's
//! package math32, which explains the algorithms; see docs/reference/go-kernels.md.

use std::f32::consts::{FRAC_2_PI, FRAC_PI_2, LOG2_E};

/// These parts add up to ln 2.
const LN_2: [f32; 2] = [0.69314575, 1.4286068e-6];
/// These parts add up to π/2.
const HALF_PI: [f32; 4] = [1.5708008, -4.454516e-06, 6.077272e-11, -1.7151245e-15];

#[inline(always)]
fn pow2(k: i32) -> f32 {
    f32::from_bits((k.wrapping_add(127) as u32) << 23)
}

/// Returns the nearest integer in two forms, for a number below 2^22.
#[inline(always)]
fn nearest(x: f32) -> (f32, i32) {
    const SHIFT: f32 = (3 << 22) as f32;
    let sum = x + SHIFT;
    (sum - SHIFT, sum.to_bits().wrapping_sub(SHIFT.to_bits()) as i32)
}

/// Returns e^x.
#[inline]
pub fn exp(x: f32) -> f32 {
    let x = x.clamp(-104.0, 104.0);
    let (n, k) = nearest(x * LOG2_E);
    let r = (x - n * LN_2[0]) - n * LN_2[1];
    let tail = 0.5 + r * (0.16666576 + r * (0.04166655 + r * (0.008363204 + r * 0.0013926711)));
    (1.0 + (r + r * r * tail)) * pow2(k >> 1) * pow2(k - (k >> 1))
}

/// Returns the natural logarithm of `x`.
#[inline]
pub fn ln(x: f32) -> f32 {
    const HALF_SQRT_2: u32 = 0x3f3504f3;
    let (normal, scale) = if x < f32::MIN_POSITIVE { (x * pow2(23), 23.0) } else { (x, 0.0) };
    let exponent = normal.to_bits().wrapping_sub(HALF_SQRT_2) as i32 >> 23;
    let e = exponent as f32 - scale;
    let f = f32::from_bits(normal.to_bits().wrapping_sub((exponent as u32) << 23)) - 1.0;
    let s = f / (2.0 + f);
    let (z, half_square) = (s * s, 0.5 * (f * f));
    let tail = 0.6666667 + z * (0.40000123 + z * (0.28550816 + z * 0.23330574));
    let small = e * LN_2[1] + s * (half_square + z * tail);
    let result = f - (half_square - small) + e * LN_2[0];
    let inside = if x < f32::INFINITY { result } else { x };
    let outside = if x == 0.0 { f32::NEG_INFINITY } else { f32::NAN };
    if x > 0.0 { inside } else { outside }
}

/// Returns an r and a q such that `x` is q·π/2 + r modulo 2π.
#[inline]
fn reduce_large_angle(x: f32) -> (f32, i32) {
    static TWO_OVER_PI: [u64; 7] = [0, 0, 0xa2f9836e4e441529, 0xfc2757d1f534ddc0, 0xdb6295993c439041, 0xfe5163abdebbc561, 0xb7246e3a424dd2e0];
    let m = u64::from(x.to_bits() & 0x7fffff | 0x800000);
    let start = (x.to_bits() >> 23) as usize - 24;
    let digits = |i: usize| TWO_OVER_PI[start / 64 + i] << (start % 64) | TWO_OVER_PI[start / 64 + i + 1] >> 1 >> (63 - start % 64);
    let carried = |i: usize| (m * (digits(i) >> 32) + ((m * (digits(i) & 0xffffffff)) >> 32)) >> 32;
    let (low, carry) = m.wrapping_mul(digits(1)).overflowing_add(carried(2));
    let high = m.wrapping_mul(digits(0)).wrapping_add(carried(1) + u64::from(carry));
    let fraction = (high << 2 | low >> 62) as i64;
    let shift = (fraction ^ fraction >> 63).leading_zeros() as i32 - 1;
    let fraction = fraction << shift | (low << 2 >> 1 >> (63 - shift)) as i64;
    let r = fraction as f32 * FRAC_PI_2 * pow2(-64) * pow2(-shift);
    (if x < f32::INFINITY { r } else { f32::NAN }, (high.wrapping_add(1 << 61) >> 62) as i32)
}

/// Returns the sine and the cosine of `x`, for the price of one of them.
#[inline]
pub fn sin_cos(x: f32) -> (f32, f32) {
    let size = x.abs();
    let (n, q) = nearest(size * FRAC_2_PI);
    let r = size - n * HALF_PI[0] - n * HALF_PI[1] - (n * HALF_PI[2] + n * HALF_PI[3]);
    let (r, q) = if size >= 1024.0 { reduce_large_angle(size) } else { (r, q) };
    let (r, q) = (r * 1f32.copysign(x), if x < 0.0 { -q } else { q });
    let z = r * r;
    let s = (r + r * z * (-0.16666664 + z * (0.008332747 + z * -0.00019587707))).copysign(r);
    let c = 1.0 + z * (-0.5 + z * (0.041666664 + z * (-0.0013888302 + z * 2.4547759e-05)));
    let (sin, cos) = if q & 1 == 0 { (s, c) } else { (c, s) };
    (if q & 2 == 0 { sin } else { -sin }, if (q + 1) & 2 == 0 { cos } else { -cos })
}

/// Returns the sine of `x`.
#[inline]
pub fn sin(x: f32) -> f32 {
    sin_cos(x).0
}

/// Returns the cosine of `x`.
#[inline]
pub fn cos(x: f32) -> f32 {
    sin_cos(x).1
}
