"""Records a step once, and then runs its graph again and again without its Python, as generate does for each token."""

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

import torch

from .._capture.placeholder import Layout
from .._capture.signatures import SEED_LIMIT
from .buffers import Buffer, Entry
from .dispatcher import Dispatcher
from .executor import Executor
from .generators import generator_of
from .graphs import Refused, with_seeds
from .names import CPU, GPU
from .segment import Segment, changed_buffers
from .tensor import DeviceTensor, device_of, elements_of

_MAX_INLINE = 256  # A constant of up to this many elements is sent again with each run.

Step = Callable[[list[torch.Tensor], list[torch.Tensor]], Sequence[torch.Tensor]]
"""Returns the new state, given the data of one run and the old state."""


class NotRepeatable(Exception):
    """Says why one graph cannot stand for all runs of a step. The step has changed nothing."""


class Repeater(NamedTuple):
    """The parts of a session that a Repetition needs."""

    dispatcher: Dispatcher
    executor: Executor


class Repetition:
    """The graph of a step that overwrites its state on the device, and that gets a little data for each run."""

    def __init__(
        self, repeater: Repeater, step: Step, data: Sequence[torch.Tensor], state: Sequence[torch.Tensor]
    ) -> None:
        """Calls the step with tensors like the data, but without elements. No tensor of the state may be a view.

        Raises:
            NotRepeatable: The step reads a value, changes another tensor, or has an operator that the mesh lacks.
        """
        dispatcher, executor = repeater
        self._dispatcher = dispatcher
        self._executor = executor
        device = GPU if any(device_of(x) is GPU for x in state) else CPU
        self._generator = generator_of(device)
        self.state = [x if type(x) is DeviceTensor else dispatcher.move(elements_of(x).clone(), device) for x in state]
        """The tensors that each run overwrites."""
        inputs = [dispatcher.placeholder(Layout.of_shape(x.shape, x.dtype), device) for x in data]
        self._data = [x._value.buffer for x in inputs]
        self._entries, results = self._record(step, inputs)

        pairs = zip(map(_whole_buffer, results), map(_whole_buffer, self.state), strict=True)
        targets = {result: target for result, target in pairs if result is not target}
        created = {value.buffer for entry in self._entries for value in entry.results}
        if not created.issuperset(changed_buffers(self._entries)):
            raise NotRepeatable("it changes a tensor outside its state")
        if not created.issuperset(targets):
            raise NotRepeatable("it does not compute its new state")
        with dispatcher.outside_script():
            self._segment = Segment(self._entries, targets)
            compiled = executor.compile(self._segment)
        if isinstance(compiled, Refused):
            raise NotRepeatable("the mesh lacks one of its operators")
        self._compiled = compiled
        self._targets = [targets[buffer] for buffer in self._segment.outputs]
        self._constants = self._move_constants()

    def _record(self, step: Step, inputs: Sequence[torch.Tensor]) -> tuple[list[Entry], Sequence[torch.Tensor]]:
        """Calls the step, and returns its queued calls and its results.

        The generators are left as they were, because each run draws its own seeds.
        """
        before = _states()
        with self._dispatcher.generating(), self._executor.recording(NotRepeatable("it reads a value")) as entries:
            results = step(list(inputs), list(self.state))
        after = _states()

        _restore(before)
        self._draw_seeds(sum(entry.seed is not None for entry in entries))
        has_other_draws = not all(map(torch.equal, _states(), after))
        _restore(before)
        if has_other_draws:
            raise NotRepeatable("it draws random numbers on the client")
        return entries, results

    def _move_constants(self) -> list[DeviceTensor]:
        """Uploads the step's large host tensors once, and returns the device tensors that keep them alive."""
        constants = []
        inputs = self._segment.inputs
        for position, buffer in enumerate(inputs):
            is_copy = buffer.id is None and buffer not in self._data
            if is_copy and isinstance(buffer.upload, torch.Tensor) and math.prod(buffer.layout.shape) > _MAX_INLINE:
                constants.append(self._dispatcher.move(buffer.upload, CPU))
                inputs[position] = constants[-1]._value.buffer
        return constants

    def run(self, data: Sequence[Sequence[torch.Tensor]]) -> None:
        """Runs the queue, and then the step once for each item of data. It does not wait for the device."""
        with self._dispatcher.outside_script(), self._executor.repeating(self._entries):
            for tensors in data:
                for buffer, tensor in zip(self._data, tensors, strict=True):
                    buffer.upload = tensor
                    self._executor.note_data(tensor)
                seeds = self._draw_seeds(len(self._segment.seeds))
                self._executor.note_data(seeds)
                self._executor.overwrite(self._targets, self._segment, with_seeds(self._compiled, seeds.tolist()))

    def _draw_seeds(self, count: int) -> torch.Tensor:
        """Draws the seeds that the dispatcher would draw for this many random calls."""
        return torch.randint(SEED_LIMIT, (count,), generator=self._generator)


def _whole_buffer(tensor: torch.Tensor) -> Buffer:
    if not isinstance(tensor, DeviceTensor) or tensor._value.parent is not None:
        raise NotRepeatable("its state is a view, or is computed on the client")
    return tensor._value.buffer


def _states() -> list[torch.Tensor]:
    return [generator_of(device).get_state() for device in (CPU, GPU)]


def _restore(states: Sequence[torch.Tensor]) -> None:
    for device, state in zip((CPU, GPU), states, strict=True):
        generator_of(device).set_state(state)
