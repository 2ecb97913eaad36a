//! This program drops a cloth of particles and springs onto a ball, like one of Warp's examples.
use idlemesh::Array;

const N: usize = 128;
const STEPS: usize = 500;
const SPACING: f32 = 1.0 / 64.0;
const DT: f32 = 1e-3;

idlemesh::kernel! {
    /// A particle has its position, then its velocity. The neighbours of one at the edge include itself.
    fn step(i: u32, next: &mut [f32; 6], particles: &[[f32; 6]], neighbours: &[[u32; 4]]) {
        let p = particles[i as usize];
        let mut force = [0.0, 0.0, -9.8];
        for j in neighbours[i as usize] {
            if j != i {
                let q = particles[j as usize];
                let d = [q[0] - p[0], q[1] - p[1], q[2] - p[2]];
                let pull = 5e4 * (1.0 - SPACING / (d[0] * d[0] + d[1] * d[1] + d[2] * d[2]).sqrt());
                for k in 0..3 {
                    force[k] += pull * d[k] + 50.0 * (q[3 + k] - p[3 + k]);
                }
            }
        }
        let radius = (p[0] * p[0] + p[1] * p[1] + p[2] * p[2]).sqrt();
        let push = if radius < 0.5 { 5e4 * (0.5 / radius - 1.0) } else { 0.0 };
        for k in 0..3 {
            next[3 + k] = p[3 + k] + DT * (force[k] + push * p[k]);
            next[k] = p[k] + DT * next[3 + k];
        }
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let neighbours = Array::from_input("/in/d/neighbours.bin", 0, N * N)?;
    let mut particles = Array::of(&Array::from_input("/in/d/cloth.bin", 0, N * N)?.read()?)?;
    let mut next = Array::zeros(N * N)?;
    for _ in 0..STEPS {
        step::map(&mut next, &particles, &neighbours)?;
        std::mem::swap(&mut next, &mut particles);
    }
    let numbers = particles.read()?.into_iter().flatten().flat_map(f32::to_le_bytes);
    Ok(std::fs::write("/out/r.bin", numbers.collect::<Vec<_>>())?)
}
