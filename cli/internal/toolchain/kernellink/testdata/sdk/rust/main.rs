//! For each file under /in, this program prints why it cannot be loaded, or saves the results of a kernel for it.
use idlemesh::{Array, Rng, math32};

type Outcome = Result<(), Box<dyn std::error::Error>>;

idlemesh::kernel! {
    fn functions(item: u32, row: &mut [f32; 7], numbers: &[f32]) {
        let x = numbers[item as usize];
        let mut rng = Rng::new(7, item.into());
        let (sin, cos) = math32::sin_cos(x);
        *row = [math32::exp(x), math32::ln(x), sin, cos, rng.uniform(), rng.exponential(), rng.normal()];
    }
}

fn run(name: &str) -> Outcome {
    let path = format!("/in/{name}");
    for (how, (x, _)) in [("loaded", Array::load_npy(&path)?), ("opened", Array::open_npy(&path)?)] {
        let mut rows = Array::zeros(x.len())?;
        if !x.is_empty() {
            functions::map(&mut rows, &x)?;
        }
        rows.save_npy(&format!("/out/{how}-{name}"), &[x.len()])?;
    }
    Ok(())
}

fn main() -> Outcome {
    for entry in std::fs::read_dir("/in")? {
        if let Err(error) = run(&entry?.file_name().to_string_lossy()) {
            println!("{error}");
        }
    }
    Ok(())
}
