//! Submits work that exceeds the limits of one list.

use crate::{abi, submit, Command, Event, Operand, Refused, MAX_COMMANDS};

// These are indices of a gemm's parameters.
const LEAD_A: usize = 0;
const LEAD_DST: usize = 2;
const BATCH_A: usize = 3;
const BATCH_B: usize = 4;
const BATCH_DST: usize = 5;

/// Queues one or more commands in as many lists as the device's limits require, and returns the last
/// event. It also divides a gemm, gemm_fast or gemm_f16 that exceeds a list by itself. The bits of a
/// gemm do not change.
///
/// If the device refuses a list, the earlier ones still run. The error counts commands from the start
/// of that list.
pub fn submit_all(mut list: &[Command]) -> Result<Event, Refused> {
    while list.len() > MAX_COMMANDS {
        submit_all(&list[..MAX_COMMANDS])?;
        list = &list[MAX_COMMANDS..];
    }
    match submit(list) {
        Err(refusal) if refusal.0.contains("submit it in parts") => match list {
            [command] => submit_halves(&halve_gemm(*command).ok_or(refusal)?),
            _ => submit_halves(list),
        },
        result => result,
    }
}

fn submit_halves(list: &[Command]) -> Result<Event, Refused> {
    let (first, rest) = list.split_at(list.len() / 2);
    submit_all(first)?;
    submit_all(rest)
}

/// Divides a valid matmul along its rows or its batch, whichever is longer.
fn halve_gemm(mut c: Command) -> Option<[Command; 2]> {
    let length = c.m.max(c.l);
    let half = (length / 2 + 1) & !1; // An even count keeps BF16 operands aligned to words.
    if !matches!(c.op, abi::GEMM | abi::GEMM_FAST | abi::GEMM_F16) || length <= 2 {
        return None;
    }
    let or = |stride, dense| if stride == 0 { dense } else { stride };
    let mut row_stride_a = or(c.params[LEAD_A], c.k);
    let row_stride_dst = or(c.params[LEAD_DST], c.n);

    // The strides whose defaults depend on m become explicit.
    if c.flags & abi::TRANS_A != 0 {
        c.params[LEAD_A] = or(c.params[LEAD_A], c.m);
        row_stride_a = 1;
    }
    if c.l > 1 && c.params[BATCH_DST] == 0 {
        c.params[BATCH_DST] = c.m.checked_mul(row_stride_dst)?;
    }

    let mut rest = c;
    if c.m >= c.l {
        c.m = half;
        rest.m -= half;
        advance(&mut rest.a, half, row_stride_a);
        advance(&mut rest.dst, half, row_stride_dst);
    } else {
        c.l = half;
        rest.l -= half;
        advance(&mut rest.a, half, c.params[BATCH_A]);
        advance(&mut rest.b, half, c.params[BATCH_B]);
        advance(&mut rest.dst, half, c.params[BATCH_DST]);
    }
    if rest.l == 1 {
        rest.params[BATCH_A..=BATCH_DST].fill(0);
    }
    Some([c, rest])
}

/// Moves an F32 or BF16 operand by `count` strides, which are in elements.
fn advance(o: &mut Operand, count: u32, stride: u32) {
    let size = if o.kind == abi::TYPE_BF16 { 2 } else { 4 };
    o.offset += size * u64::from(count) * u64::from(stride);
}
