//! This program follows photons through a slab that scatters them, and tallies the energy absorbed at each depth.
use idlemesh::kernel::{self, Cells, Items};

const PHOTONS: u32 = 500_000;
const LAYERS: u32 = 200;
const THICKNESS: f32 = 10.0;
const ALBEDO: f32 = 0.9;
const SCALE: f32 = (1 << 24) as f32;

/// Returns a number in (0, 1] from SplitMix64.
fn uniform(state: &mut u64) -> f32 {
    *state = state.wrapping_add(0x9e3779b97f4a7c15);
    let z = (*state ^ *state >> 30).wrapping_mul(0xbf58476d1ce4e5b9);
    let z = (z ^ z >> 27).wrapping_mul(0x94d049bb133111eb);
    ((z >> 40) as u32 + 1) as f32 / SCALE
}

idlemesh::kernel! {
    fn follow(photon: u32, _: &mut ()) {
        let mut state = (photon as u64) << 32;
        let (mut depth, mut cosine, mut weight) = (0.0, 1.0, 1.0);
        while weight > 1e-3 {
            depth -= cosine * uniform(&mut state).ln();
            if !(0.0..THICKNESS).contains(&depth) {
                return;
            }
            let layer = (depth * (LAYERS as f32 / THICKNESS)) as u32;
            kernel::add(layer.min(LAYERS - 1), (weight * (1.0 - ALBEDO) * SCALE) as i64);
            weight *= ALBEDO;
            cosine = 2.0 * uniform(&mut state) - 1.0;
        }
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut cells = Cells::new(LAYERS, 0, 0)?;
    follow::map(Items::count(PHOTONS).cells(&mut cells))?;
    let absorbed = cells.read()?.sums.into_iter().flat_map(|sum| (sum as f32 / SCALE).to_le_bytes());
    Ok(std::fs::write("/out/r.bin", absorbed.collect::<Vec<_>>())?)
}
