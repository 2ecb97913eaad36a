//! The Idlemesh guest API for Rust: job progress, logs and metrics, and device buffers and kernels.
//!
//! It works only on the target wasm32-wasip1. A module has a single thread, and every call blocks it.

mod abi;
mod array;
mod call;
mod command;
mod encode;
mod explain;
mod expr;
mod float_sums;
pub mod kernel;
pub mod math32;
#[rustfmt::skip]
mod notes;
mod npy;
pub mod op;
mod recorded;
mod rng;
mod split;

pub use abi::{BY_ROW, CAUSAL, COMMAND_SIZE, FLAG_GELU, FLAG_RELU, FLAG_SILU, HALVES, MAX_COMMANDS, TRANS_A, TRANS_B};
pub use abi::{TYPE_F32, TYPE_I32};
pub use array::{Array, Plain};
pub use call::{serve_call, Call};
pub use command::{Command, Operand};
pub use encode::{require_version6, require_version7, require_version9};
pub use npy::Npy;
pub use rng::Rng;
pub use split::submit_all;

/// The numbers of kernels, flags and element types. [`op`] has the typed builders.
pub mod ops {
    pub use crate::abi::*;
}

use abi::{mesh_gpu_v1 as gpu, mesh_job_v1 as job};

/// The severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}

/// Reports the job's progress to the tenant. A total of zero means unknown.
pub fn progress(done: u64, total: u64, text: &str) {
    unsafe { job::progress(done, total, text.as_ptr(), text.len() as u32) }
}

/// Writes a line to the job's log.
pub fn log(level: Level, text: &str) {
    unsafe { job::log(level as u32, text.as_ptr(), text.len() as u32) }
}

/// Reports a named value. The result keeps the last value of each name.
pub fn metric(name: &str, value: f64) {
    unsafe { job::metric(name.as_ptr(), name.len() as u32, value) }
}

/// Stores bytes off the node. If the node is lost, the module restarts elsewhere and reads the
/// newest checkpoint with `restore`.
pub fn checkpoint(data: &[u8]) {
    unsafe { job::checkpoint(data.as_ptr(), data.len() as u32) }
}

/// Returns this task's last checkpoint, from any node. It is empty if there is none.
pub fn restore() -> Vec<u8> {
    let mut data = vec![0; unsafe { job::restore(std::ptr::null(), 0) } as usize];
    unsafe { job::restore(data.as_mut_ptr(), data.len() as u32) };
    data
}

/// Returns the milliseconds until the run is preempted, or `None` if no preemption is pending.
pub fn preempt_notice() -> Option<u64> {
    match unsafe { job::preempt_notice() } {
        u64::MAX => None,
        left => Some(left),
    }
}

/// Answers service requests one at a time until the run is stopped. Returns if the run cannot
/// receive requests. In a durable service, it answers one request and returns; see also [`serve_call`].
pub fn serve(mut answer: impl FnMut(&[u8]) -> Vec<u8>) {
    let mut data = vec![0; 4096];
    loop {
        let n = unsafe { job::next_request(data.as_mut_ptr(), data.len() as u32) } as i32;
        if n < 0 {
            return;
        }
        if n as usize > data.len() {
            data.resize(n as usize, 0);
            continue;
        }
        let out = answer(&data[..n as usize]);
        unsafe { job::respond(out.as_ptr(), out.len() as u32) }
    }
}

/// The error message of a failed device call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused(pub String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        write!(f, "device refused: {}", self.0)
    }
}

impl std::error::Error for Refused {}

fn refused() -> Refused {
    Refused(text(|p, cap| unsafe { gpu::last_error(p, cap) }))
}

/// Returns the number of devices that the task has, which is the job's `--gpus` or 1.
pub fn device_count() -> u32 {
    unsafe { gpu::device_count() }
}

/// Chooses the device on which buffers are created, and which `info` describes.
pub fn set_device(index: u32) -> Result<(), Refused> {
    status(unsafe { gpu::set_device(index) })
}

/// Describes the device as JSON, with model, backend, vram and simulated.
pub fn info() -> String {
    text(|p, cap| unsafe { gpu::info(p, cap) })
}

fn text(fill: impl Fn(*const u8, u32) -> u32) -> String {
    let mut b = vec![0u8; 1024];
    let n = fill(b.as_mut_ptr(), b.len() as u32) as usize;
    b.truncate(n);
    String::from_utf8_lossy(&b).into_owned()
}

/// Types that have the same representation in device memory and in guest memory.
pub trait Element: Copy + Default + sealed::Sealed {}

mod sealed {
    pub trait Sealed {}
    impl Sealed for f32 {}
    impl Sealed for i32 {}
    impl Sealed for u32 {}
    impl Sealed for u8 {}
}

impl Element for f32 {}
impl Element for i32 {}
impl Element for u32 {}
impl Element for u8 {}

/// A buffer in device memory. It is zeroed and released when dropped.
#[derive(Debug)]
pub struct Buffer {
    handle: u32,
}

impl Buffer {
    /// Allocates a zeroed buffer of `size` bytes.
    pub fn alloc(size: u64) -> Result<Buffer, Refused> {
        match unsafe { gpu::alloc(size) } {
            0 => Err(refused()),
            handle => Ok(Buffer { handle }),
        }
    }

    /// Allocates a buffer and copies `values` into it.
    pub fn of<T: Element>(values: &[T]) -> Result<Buffer, Refused> {
        let b = Buffer::alloc(std::mem::size_of_val(values) as u64)?;
        b.write(0, values)?;
        Ok(b)
    }

    /// Returns a read-only buffer with `size` bytes at `offset` of the file at `path` under /in. A size of 0 means the
    /// rest of the file. The data bypasses the module's memory, so the file may be larger than that memory.
    pub fn from_input(path: &str, offset: u64, size: u64) -> Result<Buffer, Refused> {
        match unsafe { gpu::buffer_from_input(path.as_ptr(), path.len() as u32, offset, size) } {
            0 => Err(refused()),
            handle => Ok(Buffer { handle }),
        }
    }

    /// Copies `values` to the buffer, `offset` bytes from its start.
    pub fn write<T: Element>(&self, offset: u64, values: &[T]) -> Result<(), Refused> {
        let n = std::mem::size_of_val(values) as u32;
        status(unsafe { gpu::write(self.handle, offset, values.as_ptr().cast(), n) })
    }

    /// Waits for previously submitted work, then reads `len` values at the byte `offset`.
    pub fn read<T: Element>(&self, offset: u64, len: usize) -> Result<Vec<T>, Refused> {
        let mut values = vec![T::default(); len];
        let n = (len * std::mem::size_of::<T>()) as u32;
        status(unsafe { gpu::read(self.handle, offset, values.as_mut_ptr().cast::<u8>(), n) })?;
        Ok(values)
    }

    /// Returns an f32 operand at the start of the buffer.
    pub fn at(&self) -> Operand {
        Operand::new(self.handle, TYPE_F32)
    }

    /// Returns an i32 operand at the start of the buffer.
    pub fn ints(&self) -> Operand {
        Operand::new(self.handle, TYPE_I32)
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        unsafe { gpu::free(self.handle) }
    }
}

fn status(code: u32) -> Result<(), Refused> {
    match code {
        0 => Ok(()),
        _ => Err(refused()),
    }
}

/// Identifies a submitted command list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event(u64);

impl Event {
    /// Returns when the list's work is done.
    pub fn wait(self) -> Result<(), Refused> {
        status(unsafe { gpu::wait(self.0) })
    }
}

/// Queues `list` to run in order. Either all commands are accepted or none is.
pub fn submit(list: &[Command]) -> Result<Event, Refused> {
    match unsafe { gpu::submit(list.as_ptr().cast(), list.len() as u32) } {
        0 => Err(Refused(explain::explain(refused().0))),
        event => Ok(Event(event)),
    }
}
