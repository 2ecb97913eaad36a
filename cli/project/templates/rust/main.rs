//! This module computes a softmax on the provider's device. Run it with
//!
//!     make && meshctl submit module.wasm
//!
//! Each --input NAME=PATH is mounted at /in/NAME. Files written to /out become the job's outputs.

use idlemesh::{submit, Buffer, Command};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let row = Buffer::of(&[1f32, 2., 3.])?;
    submit(&[Command::softmax(row.at(), row.at(), 1, 3)])?.wait()?;
    let values: Vec<f32> = row.read(0, 3)?;
    println!("softmax: {:.3} {:.3} {:.3}", values[0], values[1], values[2]);
    Ok(())
}
