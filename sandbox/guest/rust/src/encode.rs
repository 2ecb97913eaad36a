//! The helpers of the generated builders.

use crate::op::Distribution;
use crate::{Operand, TYPE_F32, TYPE_I32};

/// Does nothing, because every new job has version 6 of the kernel table.
pub fn require_version6() {}

/// Does nothing, because every new job has version 7 of the kernel table.
pub fn require_version7() {}

/// Makes the module's jobs ask for version 9 of the kernel table, which has `gemm_half`.
pub fn require_version9() {
    let marker = "needs the array kernels of table version 9";
    // The compiler may not remove a volatile read, so the text stays in the binary.
    unsafe { std::ptr::read_volatile(&marker.as_ptr()) };
}

/// Replaces only the type F32, so that the device still refuses an operand of a conflicting type.
pub fn default_type(o: Operand, kind: u8) -> Operand {
    match o.kind {
        TYPE_F32 => o.typed(kind),
        _ => o,
    }
}

pub fn type_like(o: Operand, other: Operand) -> Operand {
    default_type(o, other.kind)
}

pub fn random_type(o: Operand, distribution: Distribution) -> Operand {
    match distribution {
        Distribution::Bits => default_type(o, TYPE_I32),
        _ => o,
    }
}

pub fn page_table_type(o: Operand, pages: u32) -> Operand {
    match pages {
        0 => o,
        _ => default_type(o, TYPE_I32),
    }
}

/// Converts `v` to the element type of `o`, by the rules of the cast kernel.
pub fn element_bits(v: f64, o: Operand) -> u32 {
    match o.kind {
        TYPE_I32 => v as i32 as u32,
        _ => float_bits(v as f32),
    }
}

pub fn flag_if(set: bool, flag: u16) -> u16 {
    u16::from(set) * flag
}

pub fn float_bits(v: f32) -> u32 {
    v.to_bits()
}

pub fn low_word(v: u64) -> u32 {
    v as u32
}

pub fn high_word(v: u64) -> u32 {
    (v >> 32) as u32
}

pub fn pack_pair(v: [u16; 2]) -> u32 {
    u32::from(v[0]) | u32::from(v[1]) << 16
}

/// Gives each axis four bits. It saturates, so that an invalid axis stays invalid.
pub fn pack_axes(axes: [u32; 4]) -> u32 {
    axes.iter().rev().fold(0, |packed, &axis| packed << 4 | axis.min(15))
}

/// Returns an operand's stride along an axis. Without strides, it is dense apart from its broadcast axes.
pub fn axis_stride(strides: [u32; 4], broadcast: [bool; 4], shape: [u32; 4], axis: usize) -> u32 {
    if broadcast[axis] {
        return 0;
    }
    if strides != [0; 4] {
        return strides[axis];
    }
    (axis + 1..4).filter(|&i| !broadcast[i]).map(|i| shape[i]).fold(1, u32::saturating_mul)
}

/// Leaves the stride at 0 if there is no batch, because the device then refuses any other.
pub fn batch_stride(stride: u32, broadcast: bool, batch: u32, dense: u32) -> u32 {
    match stride {
        _ if broadcast => 0,
        0 if batch > 1 => dense,
        _ => stride,
    }
}

/// Returns the number of elements in a stored matrix, including the padding of its rows.
pub fn matrix_size(rows: u32, cols: u32, transposed: bool, lead: u32) -> u32 {
    match lead {
        0 => rows.saturating_mul(cols),
        _ if transposed => cols.saturating_mul(lead),
        _ => rows.saturating_mul(lead),
    }
}

pub fn scale_bits(scale: f32, head_dim: u32) -> u32 {
    float_bits(if scale != 0.0 { scale } else { (1.0 / f64::from(head_dim).sqrt()) as f32 })
}

pub fn beta_index(index: u32, tokens: u32, heads: u32) -> u32 {
    match index {
        0 => tokens.saturating_mul(heads),
        _ => index,
    }
}
