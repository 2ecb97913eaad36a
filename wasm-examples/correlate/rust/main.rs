//! Correlate reads /in/table, a CSV file of numbers with a header line, and writes the Pearson
//! correlation of each pair of columns to /out/correlation.csv. The matmul runs on the device.

use idlemesh::{metric, op, progress, submit_all, Buffer};
use std::error::Error;
use std::fmt::Write;
use std::fs;

fn main() {
    if let Err(e) = run() {
        eprintln!("correlate: {}", e);
        std::process::exit(1);
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let text = fs::read_to_string("/in/table").map_err(|e| format!("/in/table: {}: give a CSV file: --input table=FILE", e))?;
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = text.lines().enumerate().filter(|(_, l)| !l.trim().is_empty());
    let names: Vec<&str> = lines.next().map_or("", |(_, l)| l).split(',').collect();
    let mut cells = Vec::new();
    for (i, line) in lines {
        let row: Result<Vec<f32>, _> = line.split(',').map(|c| c.trim().parse()).collect();
        match row {
            Ok(r) if r.len() == names.len() => cells.extend(r),
            _ => return Err(format!("/in/table:{}: want {} numbers", i + 1, names.len()).into()),
        }
    }
    let rows = cells.len() / names.len();
    if rows < 2 {
        return Err("/in/table: fewer than two rows".into());
    }
    progress(0, 1, "multiplying");
    (0..names.len()).for_each(|c| standardize(&mut cells, names.len(), c));
    fs::write("/out/correlation.csv", table(&names, &correlate(&cells, names.len())?)?)?;
    metric("rows", rows as f64);
    progress(1, 1, "done");
    println!("{} rows, {} columns", rows, names.len());
    Ok(())
}

/// Standardizes each column to mean 0 and sum of squares 1. A constant column becomes 0.
fn standardize(cells: &mut [f32], columns: usize, column: usize) {
    let mut values = cells.iter_mut().skip(column).step_by(columns).collect::<Vec<_>>();
    let mean = values.iter().map(|v| **v as f64).sum::<f64>() / values.len() as f64;
    let norm = values.iter().map(|v| (**v as f64 - mean).powi(2)).sum::<f64>().sqrt();
    for v in &mut values {
        **v = if norm > 0.0 { ((**v as f64 - mean) / norm) as f32 } else { 0.0 };
    }
}

fn correlate(cells: &[f32], columns: usize) -> Result<Vec<f32>, idlemesh::Refused> {
    let table = Buffer::of(cells)?;
    let out = Buffer::alloc((4 * columns * columns) as u64)?;
    let (n, rows) = (columns as u32, (cells.len() / columns) as u32);
    let gemm = op::Gemm { dst: out.at(), a: table.at(), b: table.at(), trans_a: true, m: n, n, k: rows, ..Default::default() };
    submit_all(&[gemm.command()])?.wait()?;
    out.read(0, columns * columns)
}

fn table(names: &[&str], values: &[f32]) -> Result<String, std::fmt::Error> {
    let mut s = String::new();
    for name in names {
        write!(s, ",{}", name)?;
    }
    for (name, row) in names.iter().zip(values.chunks(names.len())) {
        write!(s, "\n{}", name)?;
        for v in row {
            write!(s, ",{:.4}", v)?;
        }
    }
    s.push('\n');
    Ok(s)
}
