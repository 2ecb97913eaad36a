//! NumPy's .npy files, which an [`Array`] can be loaded from and saved to.

use std::fs::File;
use std::io::{Error, ErrorKind, Read, Result, Seek, Write};

use crate::{Array, Plain};

const MAGIC: &[u8] = b"\x93NUMPY";
const MAX_HEADER: usize = 4096;
const MAX_RANK: usize = 8;
/// The bytes that pass through the module's memory at a time.
const CHUNK: u64 = 1 << 18;

/// The types that a .npy file can hold: numbers, and arrays of them, whose lengths are the file's last axes.
pub trait Npy: Plain {
    /// NumPy's code for the numbers, such as "f4".
    const DTYPE: &'static str;

    /// Returns the lengths of the axes within one element.
    fn axes() -> Vec<usize> {
        Vec::new()
    }
}

macro_rules! dtypes {
    ($($t:ty: $code:literal),*) => { $(impl Npy for $t { const DTYPE: &'static str = $code; })* };
}

dtypes!(f32: "f4", f64: "f8", i8: "i1", i16: "i2", i32: "i4", i64: "i8", u8: "u1", u16: "u2", u32: "u4", u64: "u8");

impl<T: Npy, const N: usize> Npy for [T; N] {
    const DTYPE: &'static str = T::DTYPE;

    fn axes() -> Vec<usize> {
        [vec![N], T::axes()].concat()
    }
}

impl<T: Npy> Array<T> {
    /// Copies a file to a new array, and returns that with its shape, which lacks the axes within an element.
    pub fn load_npy(path: &str) -> Result<(Self, Vec<usize>)> {
        let (mut file, shape, len) = open::<T>(path)?;
        let array = Self::zeros(len).map_err(Error::other)?;
        for (at, size) in chunks(Self::size_for(len)) {
            let mut bytes = vec![0; size];
            file.read_exact(&mut bytes)?;
            array.buffer().write(at, &bytes).map_err(Error::other)?;
        }
        Ok((array, shape))
    }

    /// Does what [`Array::load_npy`] does for a file under /in, but faster. The array is read-only.
    pub fn open_npy(path: &str) -> Result<(Self, Vec<usize>)> {
        let (mut file, shape, len) = open::<T>(path)?;
        let array = if len == 0 {
            Self::zeros(0)
        } else {
            Self::from_input(path, file.stream_position()?, len)
        };
        Ok((array.map_err(Error::other)?, shape))
    }

    /// Writes the array with a shape, to which the axes within an element are added.
    pub fn save_npy(&self, path: &str, shape: &[usize]) -> Result<()> {
        const PREFIX: usize = 10;
        const ALIGNMENT: usize = 64;
        let axes = [shape, &T::axes()].concat();
        if count(shape) != Some(self.len()) || axes.len() > MAX_RANK {
            let message = format!("{path} needs a shape of {} elements and at most {MAX_RANK} axes, not {shape:?}", self.len());
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        let lengths: String = axes.iter().map(|length| format!("{length},")).collect();
        let header = format!("{{'descr': '<{}', 'fortran_order': False, 'shape': ({lengths})}}", T::DTYPE);
        let padded = (PREFIX + header.len() + 1).next_multiple_of(ALIGNMENT) - PREFIX;
        let mut file = File::create(path).map_err(|e| Error::new(e.kind(), format!("{path}: {e}; a job's outputs go under /out")))?;
        file.write_all(&[MAGIC, &[1, 0, padded as u8, 0], format!("{header:<0$}\n", padded - 1).as_bytes()].concat())?;
        for (at, size) in chunks(Self::size_for(self.len())) {
            file.write_all(&self.buffer().read::<u8>(at, size).map_err(Error::other)?)?;
        }
        Ok(())
    }
}

fn chunks(size: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..size).step_by(CHUNK as usize).map(move |at| (at, CHUNK.min(size - at) as usize))
}

fn count(shape: &[usize]) -> Option<usize> {
    shape.iter().try_fold(1usize, |count, &length| count.checked_mul(length))
}

/// Returns a file that is positioned at its elements, with their shape and their number.
fn open<T: Npy>(path: &str) -> Result<(File, Vec<usize>, usize)> {
    let invalid = |what: String| Error::new(ErrorKind::InvalidData, format!("{path} {what}"));
    let mut file = File::open(path).map_err(|e| Error::new(e.kind(), format!("{path}: {e}; a job's inputs are under /in")))?;
    let header = read_header(&mut file).ok_or_else(|| invalid("is not a .npy file; write it with numpy.save".into()))?;
    let shape = parse::<T>(&header).map_err(invalid)?;
    let len = count(&shape).ok_or_else(|| invalid(BAD_SHAPE.into()))?;
    let size = Array::<T>::size_for(len);
    if file.stream_position()? + size != file.metadata()?.len() {
        return Err(invalid(format!("does not have the {size} bytes that its shape needs; save it again")));
    }
    Ok((file, shape, len))
}

/// Returns a file's dictionary without its spaces.
fn read_header(file: &mut File) -> Option<String> {
    let (mut prefix, mut length) = ([0; 8], [0; 4]);
    file.read_exact(&mut prefix).ok()?;
    let version = prefix.strip_prefix(MAGIC)?[0];
    file.read_exact(&mut length[..if version == 1 { 2 } else { 4 }]).ok()?;
    let length = u32::from_le_bytes(length) as usize;
    let mut header = (length < MAX_HEADER).then(|| vec![0; length])?;
    file.read_exact(&mut header).ok()?;
    Some(String::from_utf8_lossy(&header).replace(' ', ""))
}

const BAD_SHAPE: &str = "needs a shape of at most 8 axes and fewer than 2^32 elements; divide or reshape it";

/// Returns the shape in a header, without the axes within an element.
fn parse<T: Npy>(header: &str) -> std::result::Result<Vec<usize>, String> {
    let between = |start: &str, end: char| Some(header.split_once(start)?.1.split_once(end)?.0);
    let (have, want) = (between("'descr':'", '\'').unwrap_or(""), T::DTYPE);
    if have.strip_prefix(['<', '|', '=']) != Some(want) {
        return Err(format!("has the dtype '{have}', and the module asks for '{want}'; convert it with astype('{want}')"));
    }
    if !header.contains("'fortran_order':F") {
        return Err("is in Fortran's order; convert it with numpy.ascontiguousarray".into());
    }
    let lengths = between("'shape':(", ')').ok_or(BAD_SHAPE)?.split_terminator(',');
    let shape: Option<Vec<usize>> = lengths.map(|length| length.parse().ok()).collect();
    let shape = shape.filter(|shape| shape.len() <= MAX_RANK).ok_or(BAD_SHAPE)?;
    match shape.strip_suffix(&T::axes()[..]) {
        Some(outer) => Ok(outer.to_vec()),
        None => Err(format!("has the shape {shape:?}, and the module's elements need one that ends with {:?}", T::axes())),
    }
}
