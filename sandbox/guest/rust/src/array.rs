//! Typed buffers, which are the inputs and the rows of a module's own kernels.

use std::marker::PhantomData;
use std::mem::{size_of, size_of_val};

use crate::{gpu, status, Buffer, Refused};

/// Types that can be copied to the device and back as bytes.
///
/// # Safety
///
/// Every bit pattern must be a valid value, and the type must hold no pointer. A `#[repr(C)]` struct of numbers is such
/// a type.
pub unsafe trait Plain: Copy {}

macro_rules! plain {
    ($($t:ty)*) => { $(unsafe impl Plain for $t {})* };
}

plain!(() u8 i8 u16 i16 u32 i32 u64 i64 usize isize f32 f64);

unsafe impl<T: Plain, const N: usize> Plain for [T; N] {}

/// An array in device memory. A kernel reads it as a slice, or writes one element for each item.
#[derive(Debug)]
pub struct Array<T> {
    buffer: Buffer,
    len: u32,
    element: PhantomData<T>,
}

impl<T: Plain> Array<T> {
    /// Allocates `len` elements whose bytes are zero.
    pub fn zeros(len: usize) -> Result<Self, Refused> {
        const SMALLEST_BUFFER: u64 = 4;
        let buffer = Buffer::alloc(Self::size_for(len).max(SMALLEST_BUFFER))?;
        Ok(Array {
            buffer,
            len: len as u32,
            element: PhantomData,
        })
    }

    /// Allocates an array and copies `values` into it.
    pub fn of(values: &[T]) -> Result<Self, Refused> {
        let array = Self::zeros(values.len())?;
        status(unsafe { gpu::write(array.buffer.handle, 0, values.as_ptr().cast(), size_of_val(values) as u32) })?;
        Ok(array)
    }

    /// Returns a read-only array of `len` elements at the byte `offset` of a file; see [`Buffer::from_input`].
    pub fn from_input(path: &str, offset: u64, len: usize) -> Result<Self, Refused> {
        let buffer = Buffer::from_input(path, offset, Self::size_for(len))?;
        Ok(Array {
            buffer,
            len: len as u32,
            element: PhantomData,
        })
    }

    /// Waits for previously submitted work, then reads all elements.
    pub fn read(&self) -> Result<Vec<T>, Refused> {
        let mut values = vec![unsafe { std::mem::zeroed::<T>() }; self.len()];
        let size = size_of_val(&values[..]) as u32;
        status(unsafe { gpu::read(self.buffer.handle, 0, values.as_mut_ptr().cast::<u8>(), size) })?;
        Ok(values)
    }

    /// Returns the number of elements.
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Reports whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the array's buffer, on which the kernels of [`crate::op`] can work.
    pub fn buffer(&self) -> &Buffer {
        &self.buffer
    }

    pub(crate) fn size_for(len: usize) -> u64 {
        len as u64 * size_of::<T>() as u64
    }
}
