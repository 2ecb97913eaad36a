//! Random numbers for own kernels, which are the same as those of Go's package rng.

use crate::{Plain, math32};

/// The state of the generator xoshiro128++. It is not for secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Rng([u32; 4]);

unsafe impl Plain for Rng {}

#[inline]
fn split_mix(z: u64) -> u64 {
    let z = z.wrapping_add(0x9e3779b97f4a7c15);
    let z = (z ^ z >> 30).wrapping_mul(0xbf58476d1ce4e5b9);
    let z = (z ^ z >> 27).wrapping_mul(0x94d049bb133111eb);
    z ^ z >> 31
}

impl Rng {
    /// Returns the generator of one stream. Give each item its own, such as its number.
    #[inline]
    pub fn new(seed: u64, stream: u64) -> Rng {
        let key = split_mix(seed);
        let low = split_mix(key ^ stream);
        let high = split_mix(key.wrapping_add(low));
        Rng([low as u32, (low >> 32) as u32, high as u32, (high >> 32) as u32 | 1])
    }

    /// Returns 32 random bits.
    #[inline]
    pub fn bits(&mut self) -> u32 {
        let [a, b, c, d] = self.0;
        self.0 = [a ^ d ^ b, b ^ c ^ a, c ^ a ^ b << 9, (d ^ b).rotate_left(11)];
        a.wrapping_add(d).rotate_left(7).wrapping_add(a)
    }

    /// Returns a uniform number in [0, 1).
    #[inline]
    pub fn uniform(&mut self) -> f32 {
        (self.bits() >> 8) as i32 as f32 / (1u32 << 24) as f32
    }

    /// Returns an exponential deviate with mean 1.
    #[inline]
    pub fn exponential(&mut self) -> f32 {
        0.0 - math32::ln(((self.bits() >> 1) as i32 as f32 + 0.5) / (1u32 << 31) as f32)
    }

    /// Returns a standard normal deviate.
    #[inline]
    pub fn normal(&mut self) -> f32 {
        let radius = (2.0 * self.exponential()).sqrt();
        radius * math32::cos(self.uniform() * std::f32::consts::TAU)
    }
}
