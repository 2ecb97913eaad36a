//! Exact sums of floats, which have the bits of `FloatSums[float32]` in Go's package array.
//!
//! A sum is a long integer in units of the least float. Each of its limbs stands for one digit of that, and has room for
//! the carries of `MAX_TERMS` terms. The limbs follow three counters.

use crate::kernel::add;

/// The number of the sums of [`Cells`](crate::kernel::Cells) that hold one sum of floats.
pub const FLOAT_SUM: u32 = 15;

const TERMS: u32 = 0;
const PLUS_INFINITIES: u32 = 1;
const MINUS_INFINITIES: u32 = 2;
const FIRST_LIMB: u32 = 3;
const DIGIT_BITS: u32 = 24;
const DIGIT_MASK: u64 = (1 << DIGIT_BITS) - 1;
const MAX_TERMS: u64 = 1 << 38;
const FRACTION_BITS: u32 = 23;
const EXPONENT_BIAS: i32 = 127;

/// Adds to the sum of floats that starts at the sum `cell * FLOAT_SUM`. The order of the terms does not matter.
#[inline]
pub fn add_float(cell: u32, value: f32) {
    assert!(cell <= i32::MAX as u32 / FLOAT_SUM); // The product could otherwise wrap to a valid cell.
    let first = cell * FLOAT_SUM;
    if !value.is_finite() {
        // A NaN counts as both infinities.
        add(first + PLUS_INFINITIES, (value != f32::NEG_INFINITY).into());
        add(first + MINUS_INFINITIES, (value != f32::INFINITY).into());
        return;
    }
    let magnitude = value.abs().to_bits();
    let position = (magnitude >> FRACTION_BITS).saturating_sub(1);
    let significand = magnitude - (position << FRACTION_BITS);
    let limb = first + FIRST_LIMB + position / DIGIT_BITS;
    let shift = position % DIGIT_BITS;
    let sign = if value < 0.0 { -1 } else { 1 };
    add(first + TERMS, 1);
    add(limb, (sign * ((significand << shift) & DIGIT_MASK as u32) as i32).into());
    add(limb + 1, (sign * (significand >> (DIGIT_BITS - shift)) as i32).into());
}

/// Returns the float that is nearest to a sum of floats. A kernel can call it with
/// [`Cells::values`](crate::kernel::Cells::values) as an input. A sum that has got 2^38 terms is NaN.
#[inline]
pub fn float_sum(sums: &[i64], cell: u32) -> f32 {
    let [terms, plus_infinities, minus_infinities, ref limbs @ ..] = sums.as_chunks::<{ FLOAT_SUM as usize }>().0[cell as usize];
    match (plus_infinities != 0, minus_infinities != 0) {
        _ if terms as u64 >= MAX_TERMS => return f32::NAN,
        (true, true) => return f32::NAN,
        (true, false) => return f32::INFINITY,
        (false, true) => return f32::NEG_INFINITY,
        (false, false) if terms == 0 => return 0.0,
        (false, false) => {}
    }
    let carry = limbs.iter().fold(0, |carry, limb| (carry + limb) >> DIGIT_BITS);
    let sign = if carry < 0 { -1 } else { 1 };
    let (significand, position) = leading_bits(limbs, sign);
    let exponent = position - (EXPONENT_BIAS + FRACTION_BITS as i32 - 1);
    // Neither product rounds, unless the second overflows. One power of two might be out of range.
    (sign * significand) as f32 * power_of_two(exponent / 2) * power_of_two(exponent - exponent / 2)
}

/// Returns the first 63 bits of the magnitude of a sum with some sign, and the position of the last of them. That bit is
/// also set if any later one is, which is all that rounding needs to know.
#[inline]
fn leading_bits(limbs: &[i64], sign: i64) -> (i64, i32) {
    const CARRY_DIGITS: usize = 2;
    const HALF_BITS: u32 = 2 * DIGIT_BITS;
    // The window holds the last four digits, and rest those before. Top is the window at the last digit that is not 0.
    let (mut high, mut low, mut rest) = (0, 0, 0);
    let mut top = (0, 0, 0, 0);
    let mut carry = 0;
    for i in 0..limbs.len() + CARRY_DIGITS {
        carry += sign * limbs.get(i).unwrap_or(&0);
        let digit = carry as u64 & DIGIT_MASK;
        carry >>= DIGIT_BITS;
        rest |= low & DIGIT_MASK;
        low = ((high & DIGIT_MASK) << DIGIT_BITS) | (low >> DIGIT_BITS);
        high = (digit << DIGIT_BITS) | (high >> DIGIT_BITS);
        if digit != 0 {
            top = (high, low, rest, DIGIT_BITS as i32 * (i as i32 - 3));
        }
    }
    let (high, low, rest, position) = top;
    let taken = (high | (1 << DIGIT_BITS)).leading_zeros() - 1; // This counts bits of low.
    let dropped = HALF_BITS - taken;
    let is_inexact = rest != 0 || low & ((1 << dropped) - 1) != 0;
    (((high << taken) | (low >> dropped) | u64::from(is_inexact)) as i64, position + dropped as i32)
}

#[inline]
fn power_of_two(exponent: i32) -> f32 {
    f32::from_bits(((exponent + EXPONENT_BIAS) as u32) << FRACTION_BITS)
}
