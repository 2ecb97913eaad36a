//! The first argument selects a kernel. The comments in capitals mark the lines that the test expects.

use idlemesh::kernel::{self, Cells, Items, Loop};
use idlemesh::{Array, Command, Plain, Refused};
use std::sync::atomic::{AtomicU32, Ordering};

const COUNT: usize = 64;

static WEIGHTS: [f64; 5] = [0.5, 1.5, -2.0, 1e10, 7.0];
static VARIABLES: [AtomicU32; 2] = [AtomicU32::new(1), AtomicU32::new(2)];

#[derive(Clone, Copy, Default, PartialEq)]
#[repr(C)]
struct Row {
    total: f64,
    terms: [f64; 3],
}

unsafe impl Plain for Row {}

idlemesh::kernel! {
    /// Uses two inputs and each kind of number.
    fn math(item: u32, row: &mut Row, x: &[f32], bytes: &[u8], shift: f32, mut scale: f64, wide: i64, negative: i8) {
        let (i, x) = (item as usize, x[item as usize]);
        let v = (x + shift) as f64 * WEIGHTS[i % 5];
        scale += bytes.iter().map(|&b| b as f64).sum::<f64>() / 8.0;
        let terms = [v.sin(), v.cos(), (x / 8.0).exp() as f64, (1.0 + v * v).ln(), (x as f64).powf(scale)];
        row.terms.copy_from_slice(&terms[i % 3..i % 3 + 3]);
        row.total = terms.iter().sum::<f64>() + (wide >> 33) as f64 + negative as f64;
    }
}

idlemesh::kernel! {
    fn cells(item: u32, _: &mut ()) {
        kernel::add(item % 2, item as i64);
        kernel::min(0, item as i64);
        kernel::max(0, -(item as i64));
    }
}

fn element(x: &[f32], i: usize) -> f32 {
    x[i] // INDEX
}

idlemesh::kernel! {
    fn gather(item: u32, row: &mut Row, x: &[f32], y: &[f32]) {
        row.total = (element(x, item as usize + COUNT - 5) + y[0]) as f64;
    }
}

idlemesh::kernel! {
    fn endless(item: u32, row: &mut Row) {
        let mut n = item + 1;
        while item == 5 || n % 7 != 0 { n = n.wrapping_mul(3) + 1; row.total += n as f64 } // ENDLESS
    }
}

idlemesh::kernel! {
    fn asserts(item: u32, _: &mut Row) {
        assert!(item != 5, "item {} is unwanted", item); // PANIC
    }
}

idlemesh::kernel! {
    fn stale(item: u32, row: &mut Row) {
        if item >= 5 {
            row.total = VARIABLES[item as usize % 2].load(Ordering::Relaxed) as f64; // VARIABLE
        }
    }
}

idlemesh::kernel! {
    fn append_digit(item: u32, number: &mut i32, digits: &[i32]) {
        *number = *number * 10 + digits[item as usize];
    }
}

fn repeat(times: u32, len: usize) -> Result<(), Refused> {
    let table = Array::of(&[1, 2, 3, 4, 5, 6])?;
    let mut numbers = Array::zeros(2)?;
    let copy = Array::<i32>::zeros(2)?;
    append_digit::map(Items::new(&mut numbers).in_place(), &Array::of(&[3, 4])?)?;
    let mut step = Loop::new();
    let digits = step.advancing(&table, len)?;
    append_digit::record(&mut step, Items::new(&mut numbers).in_place(), &digits);
    step.command(Command::copy(copy.buffer().at(), numbers.buffer().at(), 1, 2, 0, 0));
    step.repeat(times)?;
    let numbers = copy.read()?;
    println!("{} {}", numbers[0], numbers[1]);
    Ok(())
}

fn main() -> Result<(), Refused> {
    VARIABLES[std::env::args().len() % 2].store(9, Ordering::Relaxed);
    let (x, bytes) = ((0..COUNT).map(|i| i as f32 + 0.25).collect::<Vec<_>>(), [1u8, 2, 3]);
    let (input, mut rows) = (Array::of(&x)?, Array::<Row>::zeros(COUNT)?);
    match std::env::args().nth(1).unwrap().as_str() {
        "loop" => return repeat(3, 2),
        "long-loop" => return repeat(4, 2),
        "narrow-loop" => return repeat(3, 1),
        "empty-loop" => return repeat(3, 0),
        "gather" => gather::map(&mut rows, &input, &input)?,
        "asserts" => asserts::map(&mut rows)?,
        "stale" => stale::map(&mut rows)?,
        "endless" => endless::map(Items::new(&mut rows).fuel(100_000))?,
        _ => math::map(&mut rows, &input, &Array::of(&bytes)?, 0.5, 1.5, 5 << 33, -3)?,
    }
    let mut same = 0;
    for (i, got) in rows.read()?.into_iter().enumerate() {
        let mut want = Row::default();
        math(i as u32, &mut want, &x, &bytes, 0.5, 1.5, 5 << 33, -3);
        same += (got == want) as u32;
    }
    let mut totals = Cells::new(2, 1, 1)?;
    cells::map(Items::count(10).first(10).cells(&mut totals))?;
    let t = totals.read()?;
    println!("{} rows are right; cells {} {} {} {}", same, t.sums[0], t.sums[1], t.minima[0], t.maxima[0]);
    Ok(())
}
