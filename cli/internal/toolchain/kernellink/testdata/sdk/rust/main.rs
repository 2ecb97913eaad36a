//! For each file under /in, this program prints why it cannot be loaded, or saves the results of a kernel for it.
use idlemesh::kernel::{self, Cells, FLOAT_SUM, Items};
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

const CELLS: u32 = 10_000;

idlemesh::kernel! {
    fn deposit(item: u32, _: &mut (), terms: &[f32]) {
        kernel::add_float(item % CELLS, terms[item as usize]);
    }
}

idlemesh::kernel! {
    fn rounded(cell: u32, row: &mut f32, sums: &[i64]) {
        *row = kernel::float_sum(sums, cell);
    }
}

fn save_sums() -> Outcome {
    let (terms, _) = Array::open_npy("/in/terms")?;
    let mut cells = Cells::new(CELLS * FLOAT_SUM, 0, 0)?;
    let mut sums = Array::zeros(CELLS as usize)?;
    deposit::map(Items::count(terms.len() as u32).cells(&mut cells), &terms)?;
    rounded::map(&mut sums, cells.values())?;
    Ok(sums.save_npy("/out/sums", &[sums.len()])?)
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
    save_sums()?;
    for entry in std::fs::read_dir("/in")? {
        if let Err(error) = run(&entry?.file_name().to_string_lossy()) {
            println!("{error}");
        }
    }
    Ok(())
}
