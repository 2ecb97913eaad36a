//! A module's own kernels, which [`kernel!`](crate::kernel!) defines. See docs/own-kernels-c-rust.md.

use std::marker::PhantomData;
use std::mem::size_of;

use crate::abi::mesh_kernel_v1 as cell;
pub use crate::float_sums::{FLOAT_SUM, add_float, float_sum};
pub use crate::recorded::Loop;
use crate::{Array, Command, Plain, Refused, gpu, status};

/// Defines a kernel, which is also an ordinary function.
///
/// ```ignore
/// idlemesh::kernel! {
///     fn scale(item: u32, row: &mut f32, x: &[f32], factor: f32) {
///         *row = x[item as usize] * factor;
///     }
/// }
///
/// scale::map(&mut rows, &x, 2.0)?;
/// ```
///
/// The first two parameters are the item's number and its row. The others are numbers or slices. `NAME::map` runs the
/// kernel on the device and waits for it. It takes the rows or [`Items`], and an [`Array`] for each slice.
/// `NAME::record` adds the same to a [`Loop`].
#[macro_export]
macro_rules! kernel {
    ($(#[$meta:meta])* $vis:vis fn $name:ident($item:tt: u32, $row:tt: &mut $Row:ty $(, $($rest:tt)*)?) $body:block) => {
        $(#[$meta])*
        $vis fn $name($item: u32, $row: &mut $Row $(, $($rest)*)?) $body

        $crate::__export_kernel!(($vis $name $Row) [] [] [] [] $($($rest)*)?);
    };
}

// This macro consumes a kernel's parameters one by one. The four lists collect the parameters of the exported function,
// the arguments of its call, the parameters of map, and the arguments for the host. Hygiene keeps the names apart.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_kernel {
    ($head:tt $raw:tt $call:tt $typed:tt $host:tt mut $($rest:tt)*) => {
        $crate::__export_kernel!($head $raw $call $typed $host $($rest)*);
    };
    ($head:tt [$($raw:tt)*] [$($call:tt)*] [$($typed:tt)*] [$($host:tt)*] $x:ident: &[$T:ty] $(, $($rest:tt)*)?) => {
        $crate::__export_kernel!($head
            [$($raw)* start: *const $T, len: usize,]
            [$($call)* ::core::slice::from_raw_parts(start, len),]
            [$($typed)* $x: &$crate::Array<$T>,]
            [$($host)* $crate::kernel::Argument::from($x), $crate::kernel::Argument::from($x.len()),]
            $($($rest)*)?);
    };
    ($head:tt [$($raw:tt)*] [$($call:tt)*] [$($typed:tt)*] [$($host:tt)*] $x:ident: $T:ty $(, $($rest:tt)*)?) => {
        $crate::__export_kernel!($head
            [$($raw)* value: $T,] [$($call)* value,] [$($typed)* $x: $T,] [$($host)* $crate::kernel::Argument::from($x),]
            $($($rest)*)?);
    };
    (($vis:vis $name:ident $Row:ty) [$($raw:tt)*] [$($call:tt)*] [$($typed:tt)*] [$($host:tt)*]) => {
        // A struct with braces does not clash with the function of the same name.
        #[allow(non_camel_case_types, dead_code)]
        $vis struct $name {}

        #[allow(dead_code, clippy::too_many_arguments)]
        impl $name {
            /// Runs the kernel for each item, and waits for it.
            pub fn map<'a>(items: impl Into<$crate::kernel::Items<'a, $Row>>, $($typed)*) -> ::core::result::Result<(), $crate::Refused> {
                items.into().run(stringify!($name), &[$($host)*])
            }

            /// Adds the kernel to the step of a loop.
            pub fn record<'a>(step: &mut $crate::kernel::Loop, items: impl Into<$crate::kernel::Items<'a, $Row>>, $($typed)*) {
                items.into().record(step, stringify!($name), &[$($host)*])
            }
        }

        const _: () = {
            #[unsafe(export_name = concat!("kernel:", stringify!($name)))]
            unsafe extern "C" fn __kernel(item: u32, row: *mut $Row, $($raw)*) {
                unsafe { $name(item, &mut *row, $($call)*) }
            }
        };
    };
}

/// Adds to one of the sums, which wrap. Like [`min`] and [`max`], it ends the run unless `map` runs the kernel.
#[inline]
pub fn add(sum: u32, value: i64) {
    unsafe { cell::add(sum, value as u64) }
}

/// Lowers one of the minima.
#[inline]
pub fn min(minimum: u32, value: i64) {
    unsafe { cell::min(minimum, value as u64) }
}

/// Raises one of the maxima.
#[inline]
pub fn max(maximum: u32, value: i64) {
    unsafe { cell::max(maximum, value as u64) }
}

/// The accumulators that all items share. They keep their values from one `map` to the next.
#[derive(Debug)]
pub struct Cells {
    values: Array<i64>,
    counts: [u32; 3],
}

/// The values of [`Cells`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Totals {
    pub sums: Vec<i64>,
    pub minima: Vec<i64>,
    pub maxima: Vec<i64>,
}

impl Cells {
    /// Allocates sums of 0, minima of `i64::MAX` and maxima of `i64::MIN`.
    pub fn new(sums: u32, minima: u32, maxima: u32) -> Result<Cells, Refused> {
        let values = [vec![0; sums as usize], vec![i64::MAX; minima as usize], vec![i64::MIN; maxima as usize]].concat();
        Ok(Cells {
            values: Array::of(&values)?,
            counts: [sums, minima, maxima],
        })
    }

    /// Returns the sums, then the minima, then the maxima, as an input for a later kernel.
    pub fn values(&self) -> &Array<i64> {
        &self.values
    }

    /// Reads the cells from the device.
    pub fn read(&self) -> Result<Totals, Refused> {
        let mut sums = self.values.read()?;
        let mut minima = sums.split_off(self.counts[0] as usize);
        let maxima = minima.split_off(self.counts[1] as usize);
        Ok(Totals { sums, minima, maxima })
    }
}

/// Says which items a kernel runs for, and where their results go.
pub struct Items<'a, Row> {
    request: Request,
    in_place: bool,
    found: Option<&'a mut u32>,
    rows: PhantomData<&'a mut Row>,
}

/// The structure that the host function `launch` takes; see docs/reference/kernel-format.md.
#[derive(Default)]
#[repr(C)]
pub(crate) struct Request {
    name: [usize; 2],
    first: u32,
    count: u32,
    rows: u32,
    row_size: u32,
    rows_offset: u64,
    cells: u32,
    cell_counts: [u32; 3],
    cells_offset: u64,
    arguments: [usize; 2],
    fuel: u32,
    found: u32,
}

impl Request {
    pub(crate) fn point_to(&mut self, name: &str, arguments: &[Argument]) {
        self.name = [name.as_ptr() as usize, name.len()];
        self.arguments = [arguments.as_ptr() as usize, arguments.len()];
    }

    /// Returns the command that stands for the request in a list. The request must not move until that has run.
    pub(crate) fn command(&mut self, in_place: bool) -> Command {
        const LAUNCH: u16 = 162;
        let mut command = Command { op: LAUNCH, flags: in_place.into(), ..Command::default() };
        command.params[0] = std::ptr::from_mut(self) as u32;
        command
    }
}

impl Items<'_, ()> {
    /// Returns items without rows, for a kernel whose row is a `&mut ()`.
    pub fn count(count: u32) -> Self {
        Items {
            request: Request { count, ..Request::default() },
            in_place: false,
            found: None,
            rows: PhantomData,
        }
    }
}

impl<'a, Row: Plain> From<&'a mut Array<Row>> for Items<'a, Row> {
    fn from(rows: &'a mut Array<Row>) -> Self {
        Items::new(rows)
    }
}

impl<'a, Row: Plain> Items<'a, Row> {
    /// Returns one item for each element of `rows`, whose size must be a multiple of 4 bytes.
    pub fn new(rows: &'a mut Array<Row>) -> Self {
        let row_size = size_of::<Row>() as u32;
        let buffer = if row_size == 0 { 0 } else { rows.buffer().handle };
        let request = Request {
            count: rows.len() as u32,
            rows: buffer,
            row_size,
            ..Request::default()
        };
        Items {
            request,
            in_place: false,
            found: None,
            rows: PhantomData,
        }
    }

    /// Numbers the items from `first` instead of 0. That item still writes the first row.
    pub fn first(mut self, first: u32) -> Self {
        self.request.first = first;
        self
    }

    /// Lets each row start with its contents instead of zeros.
    pub fn in_place(mut self) -> Self {
        self.in_place = true;
        self
    }

    /// Gives the kernel accumulators.
    pub fn cells(mut self, cells: &'a mut Cells) -> Self {
        self.request.cells = cells.values.buffer().handle;
        self.request.cell_counts = cells.counts;
        self
    }

    /// Sets the limit of each item's fuel, which the host otherwise finds.
    pub fn fuel(mut self, limit: u32) -> Self {
        self.request.fuel = limit;
        self
    }

    /// Has the host store the limit that it finds, and try the stored one first unless that is 0.
    pub fn remember(mut self, found: &'a mut u32) -> Self {
        self.request.found = *found;
        self.found = Some(found);
        self
    }

    #[doc(hidden)]
    pub fn run(mut self, name: &str, arguments: &[Argument]) -> Result<(), Refused> {
        self.request.point_to(name, arguments);
        let command = self.request.command(self.in_place);
        let result = status(unsafe { gpu::launch(std::ptr::from_ref(&command).cast(), 1, 1) });
        if let Some(found) = self.found {
            *found = self.request.found;
        }
        result
    }

    #[doc(hidden)]
    pub fn record(self, step: &mut Loop, name: &'static str, arguments: &[Argument]) {
        step.map(self.request, self.in_place, name, arguments);
    }
}

/// A number or an input, as the host function `launch` takes it.
#[doc(hidden)]
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Argument {
    kind: u32,
    buffer: u32,
    bits: u64,
    size: u64,
}

impl<T: Plain> From<&Array<T>> for Argument {
    fn from(input: &Array<T>) -> Self {
        const INPUT: u32 = 1;
        Argument {
            kind: INPUT,
            buffer: input.buffer().handle,
            bits: 0,
            size: Array::<T>::size_for(input.len()),
        }
    }
}

macro_rules! numbers {
    ($kind:literal, $bits:expr, $($t:ty)*) => {
        $(impl From<$t> for Argument {
            #[allow(clippy::unnecessary_cast)]
            fn from(value: $t) -> Self {
                let bits: fn($t) -> u64 = $bits;
                Argument { kind: $kind, buffer: 0, bits: bits(value), size: 0 }
            }
        })*
    };
}

numbers!(0x7f, |x| x as u32 as u64, bool u8 i8 u16 i16 u32 i32 usize isize);
numbers!(0x7e, |x| x as u64, u64 i64);
numbers!(0x7d, |x| x.to_bits() as u64, f32);
numbers!(0x7c, f64::to_bits, f64);
