//! The recorded step of a loop, which the host repeats without returning to the module.

use crate::kernel::{Argument, Request};
use crate::{Array, Command, Plain, Refused, gpu, status};

/// A recorded step. `NAME::record` adds a kernel to it, and takes the arguments of `NAME::map` after the loop.
///
/// A loop does not borrow its arrays, so that one kernel can read what another writes. They must remain until
/// [`Loop::repeat`] returns.
#[derive(Default)]
pub struct Loop {
    commands: Vec<Command>,
    /// The commands point to these allocations, which therefore must not move.
    maps: Vec<(Box<Request>, Box<[Argument]>)>,
}

impl Loop {
    /// Returns an empty step.
    pub fn new() -> Loop {
        Loop::default()
    }

    /// Adds a built-in kernel to the step.
    pub fn command(&mut self, command: Command) {
        self.commands.push(command);
    }

    /// Returns an array for the kernels that are recorded after it. In repetition `i`, it has the `len` elements of
    /// `table` from `i * len` on. Their size must be a multiple of 4 bytes.
    pub fn advancing<T: Plain>(&mut self, table: &Array<T>, len: usize) -> Result<Array<T>, Refused> {
        const ADVANCE_A: u16 = 0x8000;
        let size = Array::<T>::size_for(len);
        if size == 0 || !size.is_multiple_of(4) || size > u32::MAX.into() {
            return Err(Refused(format!("an advancing input has {size} bytes; pad it to a multiple of 4 below 4 GiB")));
        }
        let current = Array::zeros(len)?;
        let copy = Command::copy(current.buffer().at(), table.buffer().at(), 1, (size / 4) as u32, 0, 0);
        self.command(copy.with(ADVANCE_A));
        Ok(current)
    }

    /// Runs the step a number of times, and waits for its kernels.
    pub fn repeat(self, times: u32) -> Result<(), Refused> {
        if self.commands.is_empty() {
            return Ok(());
        }
        status(unsafe { gpu::launch(self.commands.as_ptr().cast(), self.commands.len() as u32, times) })
    }

    pub(crate) fn map(&mut self, mut request: Request, in_place: bool, name: &'static str, arguments: &[Argument]) {
        let arguments = Box::<[Argument]>::from(arguments);
        request.point_to(name, &arguments);
        let mut request = Box::new(request);
        self.commands.push(request.command(in_place));
        self.maps.push((request, arguments));
    }
}
