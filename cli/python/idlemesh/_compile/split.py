"""Splits a recorded step into the part that each rank runs on its batch, and the update that follows for all of them.

The ranks add up the gradients that they have when the last backward pass returns, and the calls after that read the
mean. A result belongs to the ranks if it depends on the batch, and to the update if it depends on that mean.
"""

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from enum import Flag, auto
from typing import NamedTuple, NoReturn

import torch

from .._base.errors import Unsupported
from .._base.source import Location, describe, here
from .._capture.dataflow import Compact, Dataflow, compact, operands_of, renumbered, sliced
from .._capture.recorder import Recorder
from .._capture.recording import SCALAR, TENSOR, Backward, Call, Input, Recording, schema_of
from .._capture.state import State, Variable
from .._ops.aten import aten
from .._ops.checks import ASSERTIONS

# The variable in which the ranks add up a parameter's gradient has the parameter's name with this suffix.
_SUM = " (sum of gradients)"


def refuse_division(reason: str, where: str = "") -> NoReturn:
    raise Unsupported(f"the loop cannot run on several devices, because {reason}{where}")


@contextmanager
def noting_backward(state: State, recorder: Recorder) -> Iterator[None]:
    """Adds the backward pass within the context to a recording. It replaces the passes that are nested in it."""
    recording = recorder.recording
    start, earlier = len(recording.calls), len(recording.backwards)
    yield
    gradients = {}
    for name, tensor in state.view.tensors.items():
        gradient = tensor.grad if tensor.is_leaf and tensor.numel() else None
        if gradient is not None and recorder.has_seen(gradient) and not recorder.is_unchanged(gradient):
            gradients[name] = recorder.number(gradient)
    recording.backwards[earlier:] = [Backward(start, len(recording.calls), gradients, here())]


class _Part(NamedTuple):
    """Selects calls, results and assigned variables from a recording that _with_means has returned."""

    calls: tuple[int, ...]
    results: tuple[str, ...]
    assigned: tuple[str, ...]

    def of(self, recording: Recording) -> Recording:
        results = {name: recording.results[name] for name in self.results}
        return sliced(recording, self.calls, results, {name: recording.assigned[name] for name in self.assigned})


@dataclass(frozen=True)
class Split:
    """How a recording is divided. It holds for all lengths of the recording's pattern."""

    rank: _Part
    update: _Part
    sums: tuple[str, ...]
    """The variables in which the ranks add up their gradients."""
    users_calls: tuple[int, ...]
    """The calls of the update that the user's own code has made."""

    def for_rank(self, recording: Recording, is_first: bool) -> Recording:
        """Returns a rank's part. The first rank starts the sums and stores the buffers, and the others only add."""
        if is_first:
            return self.rank.of(_with_means(recording))
        part = self.rank._replace(assigned=self.sums).of(_with_means(recording))
        for name, gradient in list(part.assigned.items()):
            operands = (TENSOR, _add_sum(part, name, gradient)), (TENSOR, gradient)
            part.assigned[name] = _add_tensor(part, gradient)
            part.calls.append(Call(aten.add.Tensor, operands, (), (part.assigned[name],)))
            part.locations.append(recording.backwards[-1].location)
        return part

    def for_update(self, recording: Recording) -> tuple[Compact, Compact]:
        """Returns the update, and the user's own calls in it. The number of batches follows the recording's scalars."""
        whole = _with_means(recording)
        return compact(self.update.of(whole)), compact(sliced(whole, self.users_calls, {}, {}))


def _add_tensor(recording: Recording, like: int) -> int:
    recording.layouts.append(recording.layouts[like]._replace(offset=0))
    return len(recording.layouts) - 1


def _add_sum(recording: Recording, name: str, gradient: int) -> int:
    number = _add_tensor(recording, gradient)
    recording.inputs.append(Input(number, "variable", name, recording.layouts[number]))
    return number


def _last_backward(recording: Recording) -> Backward:
    return recording.backwards[-1] if recording.backwards else Backward(0, len(recording.calls), {}, ())


def _with_means(recording: Recording) -> Recording:
    """Returns a recording that has both the ranks' part and the update.

    It starts with calls that divide each sum of gradients by the number of batches, and the calls after the backward
    pass read those means in place of the gradients. The gradients themselves are assigned to the sums.
    """
    backward = _last_backward(recording)
    new = replace(recording, inputs=list(recording.inputs), calls=[], layouts=list(recording.layouts))
    new.scalars = [*recording.scalars, 1]
    means: dict[int, int] = {}
    for name, gradient in backward.gradients.items():
        operands = (TENSOR, _add_sum(new, name + _SUM, gradient)), (SCALAR, len(recording.scalars), int)
        means[gradient] = _add_tensor(new, gradient)
        new.calls.append(Call(aten.div.Tensor, operands, (), (means[gradient],)))
    shift = len(new.calls)

    def averaged(number: int) -> int:
        return means.get(number, number)

    for index, call in enumerate(recording.calls):
        moved = call if call.repeats is None else call._replace(repeats=call.repeats + shift)
        new.calls.append(moved if index < backward.end else renumbered(moved, averaged))
    new.locations = [backward.location] * shift + recording.locations
    new.results = {name: averaged(number) for name, number in recording.results.items()}
    new.assigned = {name: averaged(number) for name, number in recording.assigned.items()}
    new.assigned |= {name + _SUM: gradient for name, gradient in backward.gradients.items()}
    return new


class _Source(Flag):
    """What a tensor depends on, besides the state that all ranks share."""

    NONE = 0
    BATCH = auto()  # It depends on a rank's batch, or on a rank's own random numbers.
    BUFFER = auto()  # It depends on a module's buffer that a batch has changed.
    MEAN = auto()
    RANK = BATCH | BUFFER


def split_step(recording: Recording, state: State, optimizer_calls: Collection[int]) -> Split:
    """Divides the step that has just been recorded, and adds the variables for its sums to the state."""
    _check_backwards(recording, optimizer_calls)
    for name in _last_backward(recording).gradients:
        parameter = state.variables[name]
        path = (*parameter.paths[0], _SUM, ".grad")
        state.variables.setdefault(name + _SUM, Variable(name + _SUM, (path,), parameter.shape, parameter.dtype, None))
    return _Splitter(recording, state).split(optimizer_calls)


def _check_backwards(recording: Recording, optimizer_calls: Collection[int]) -> None:
    """Refuses a step for which the ranks would have to exchange gradients more than once.

    Several backward passes can share one exchange if they only add to the gradients.
    """
    for backward in recording.backwards:
        if any(index < backward.end for index in optimizer_calls):
            refuse_division("a backward pass follows an optimizer's step", describe(backward.location))
    flow = Dataflow(recording)
    for earlier, later in itertools.pairwise(recording.backwards):
        names = {flow.bases[number]: name for name, number in earlier.gradients.items()}
        for index in range(earlier.end, later.start):
            read = [names[base] for base in flow.reads[index] if base in names]
            if read and recording.calls[index].op is not aten.zero_.default:
                reason = f"the gradient of {read[0]} is used before the last backward pass"
                refuse_division(reason, describe(recording.locations[index]))


class _Splitter:
    def __init__(self, recording: Recording, state: State) -> None:
        self._state, self._variables = state, list(recording.assigned)
        self._whole = _with_means(recording)
        self._flow = Dataflow(self._whole)
        self._backward = _last_backward(recording)
        self._shift = len(self._backward.gradients)
        # This says what each base tensor depends on.
        self._sources: dict[int, _Source] = defaultdict(lambda: _Source.NONE)
        # For each base, this is the source line that has brought its sources together.
        self._causes: dict[int, Location] = {}
        self._propagate()

    def _propagate(self) -> None:
        """Finds for each tensor whether it depends on a rank's batch, on a changed buffer or on the mean gradients."""
        whole, flow, sources = self._whole, self._flow, self._sources
        modules = self._state.view.snapshot.instances(torch.nn.Module)
        names = {self._state.name_of(buffer) for _, module in modules for buffer in module.buffers(recurse=False)}
        buffers = {flow.bases[number] for name, number in whole.assigned.items() if name in names}
        for x in whole.inputs:
            if x.source == "batch":
                sources[x.number] = _Source.BUFFER if x.number in buffers else _Source.BATCH
        for index, call in enumerate(whole.calls):
            source = _Source.MEAN if index < self._shift else _Source.NONE
            if schema_of(call.op).is_random and index < self._shift + self._backward.end:
                source = _Source.BATCH
            for base in flow.reads[index]:
                source |= sources[base]
            earlier = (self._causes[base] for base in flow.reads[index] if _is_mixed(sources[base]))
            cause = next(earlier, whole.locations[index])
            for base in flow.writes[index]:
                is_buffer = base in buffers and source & _Source.BATCH
                sources[base] = source & _Source.MEAN | _Source.BUFFER if is_buffer else source
                self._causes[base] = cause

    def _source_of(self, name: str, number: int) -> _Source:
        source = self._sources[self._flow.bases[number]]
        if _is_mixed(source):
            refuse_division(f"{name} depends both on one device's batch and on the mean gradient", self._where(number))
        return source

    def _where(self, number: int) -> str:
        return describe(self._causes.get(self._flow.bases[number], ()))

    def _follows_first(self, name: str) -> bool:
        """Reports whether the first rank stores a variable. Otherwise the update does."""
        number = self._whole.assigned[name]
        source = self._source_of(name, number)
        if source & _Source.BATCH or source & _Source.BUFFER and self._state.variables[name].is_gradient:
            refuse_division(
                f"each would need its own copy of {name}; only the gradients of backward() are averaged, so return "
                "the value as a metric, or make it a module's buffer, which follows the first device",
                self._where(number),
            )
        return bool(source & _Source.BUFFER)

    def _part(self, results: list[str], assigned: list[str], is_update: bool) -> _Part:
        tensors = [*(self._whole.results[x] for x in results), *(self._whole.assigned[x] for x in assigned)]
        assertions = (index for index, call in enumerate(self._whole.calls) if call.op in ASSERTIONS)
        own = [index for index in assertions if self._follows_mean(index) == is_update]
        return _Part(self._flow.calls_for(tensors, own), tuple(results), tuple(assigned))

    def _follows_mean(self, assertion: int) -> bool:
        (condition,) = self._flow.reads[assertion]
        return bool(self._source_of("an assertion", condition) & _Source.MEAN)

    def split(self, optimizer_calls: Collection[int]) -> Split:
        """Returns the calls of each rank and those of the update, or refuses a step that cannot be divided so."""
        whole = self._whole
        buffers = dict.fromkeys(filter(self._follows_first, self._variables))
        late = [name for name, x in whole.results.items() if self._source_of(f"the metric {name}", x) & _Source.MEAN]
        optimizers = {index + self._shift for index in optimizer_calls}
        update = self._part(late, [name for name in self._variables if name not in buffers], is_update=True)
        read = {x.key: x.number for x in update.of(whole).inputs if x.source == "variable"}
        for name in filter(read.__contains__, buffers):
            readers = (whole.locations[i] for i in update.calls if read[name] in operands_of(whole.calls[i]))
            refuse_division(f"the update needs {name} as it was before the batch", describe(next(readers, ())))

        sums = [name + _SUM for name in self._backward.gradients if name + _SUM in read]
        rank = self._part([name for name in whole.results if name not in late], [*sums, *buffers], is_update=False)
        for index in sorted(set(rank.calls).intersection(update.calls)):
            if schema_of(whole.calls[index].op).is_random or index in optimizers:
                reason = "the update and a result of each device share a random number or an optimizer's step"
                refuse_division(reason, describe(whole.locations[index]))
        users_calls = (index for index in update.calls if index >= self._shift and index not in optimizers)
        return Split(rank, update, tuple(sums), tuple(users_calls))


def _is_mixed(source: _Source) -> bool:
    return bool(source & _Source.MEAN and source & _Source.RANK)
