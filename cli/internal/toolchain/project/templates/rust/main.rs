//! This module computes a softmax on the provider's device. Run it with
//!
//!     meshctl submit .
//!
//! Each --input NAME=PATH is mounted at /in/NAME. Files written to /out become the job's outputs.
//! idlemesh/src/op.rs has a builder for every kernel.

use idlemesh::{op, submit_all, Buffer};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let row = Buffer::of(&[1f32, 2., 3.])?;
    let softmax = op::Softmax { dst: row.at(), x: row.at(), rows: 1, cols: 3 };
    submit_all(&[softmax.command()])?.wait()?;
    let values: Vec<f32> = row.read(0, 3)?;
    println!("softmax: {:.3} {:.3} {:.3}", values[0], values[1], values[2]);
    Ok(())
}
