"""Finds the calls of a recording on which a tensor depends, and makes a recording of only those."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from .recording import LIST, SCALAR, TENSOR, Call, Recording, arguments, schema_of, written_tensors


def operands_of(call: Call) -> list[int]:
    operands: list[int] = []
    arguments(call, operands.append, int)
    return operands


def renumbered(call: Call, tensor: Callable[[int], int], scalar: Callable[[int], int] = int) -> Call:
    """Returns a copy of a call in which two functions have replaced the numbers of its tensors and of its scalars."""

    def convert(template: Any) -> Any:
        tag = template[0] if type(template) is tuple else None
        if tag == TENSOR:
            return TENSOR, tensor(template[1])
        if tag == SCALAR:
            return SCALAR, scalar(template[1]), template[2]
        return (LIST, *map(convert, template[1:])) if tag == LIST else template

    return call._replace(
        args=tuple(map(convert, call.args)),
        kwargs=tuple((name, convert(template)) for name, template in call.kwargs),
        results=tuple(None if number is None else tensor(number) for number in call.results),
    )


class Dataflow:
    """The dependencies between the calls of a recording. A change through a view counts as one of its whole base."""

    def __init__(self, recording: Recording) -> None:
        self.bases: list[int] = []
        """For each tensor, the number of its base. A tensor that is no view is its own base."""
        self.reads: list[list[int]] = []
        """For each call, the bases whose elements it reads."""
        self.writes: list[list[int]] = []
        """For each call, the bases that it creates or changes."""
        self._creators: dict[int, int] = {}  # This maps each tensor to the call that has created it.
        self._writers: dict[int, int] = {}  # This maps each base to the last call that has written it.
        self._needs: list[list[int]] = []  # For each call, this lists the calls whose results it needs.
        self.update(recording)

    def update(self, recording: Recording) -> None:
        """Adds the calls that have been appended to the recording since the last update."""
        self.bases += range(len(self.bases), len(recording.layouts))
        for index in range(len(self._needs), len(recording.calls)):
            self._add(index, recording.calls[index])

    def _add(self, index: int, call: Call) -> None:
        """Notes which earlier calls a call needs, and which base tensors it reads and writes."""
        schema, operands = schema_of(call.op), operands_of(call)
        results = [number for number in call.results if number is not None]
        self._needs.append(self._sources(operands) + ([] if call.repeats is None else [call.repeats]))
        self._creators.update(dict.fromkeys(results, index))
        if schema.is_view:
            for number in results:
                self.bases[number] = self.bases[operands[0]]
            self.reads.append([])
            self.writes.append([])
            return
        args, kwargs = arguments(call, int, int)
        written: list[Any] = written_tensors(call.op, args, kwargs)
        self.reads.append([self.bases[number] for number in operands])
        self.writes.append([self.bases[number] for number in [*written, *results]])
        self._writers.update(dict.fromkeys(self.writes[-1], index))

    def _sources(self, tensors: Iterable[int]) -> list[int]:
        """Returns the indices of the calls that have created the tensors, or have last written their bases."""
        pairs = ((self._creators.get(number), self._writers.get(self.bases[number])) for number in tensors)
        return [index for pair in pairs for index in pair if index is not None]

    def calls_for(self, tensors: Iterable[int], calls: Iterable[int] = ()) -> tuple[int, ...]:
        """Returns the indices of the calls that some tensors' final values and some calls need, in order."""
        found: set[int] = set()
        pending = [*self._sources(tensors), *calls]
        while pending:
            index = pending.pop()
            if index not in found:
                found.add(index)
                pending += self._needs[index]
        return tuple(sorted(found))


def sliced(
    recording: Recording, indices: Sequence[int], results: Mapping[str, int], assigned: Mapping[str, int]
) -> Recording:
    """Returns a recording with some of the calls, and with the inputs that remain in use."""
    positions: dict[int | None, int] = {index: position for position, index in enumerate(indices)}
    calls = [recording.calls[index] for index in indices]
    used = {*results.values(), *assigned.values(), *(number for call in calls for number in operands_of(call))}
    return replace(
        recording,
        inputs=[x for x in recording.inputs if x.number in used],
        calls=[call._replace(repeats=positions.get(call.repeats)) for call in calls],
        locations=[recording.locations[index] for index in indices],
        results=dict(results),
        assigned=dict(assigned),
    )


class Compact(NamedTuple):
    """A part of a recording with new numbers, so that equal parts of different recordings compare equal."""

    recording: Recording
    scalars: list[int]
    """The index that each of its scalars has in the whole recording."""
    constants: list[int]
    """The index that each of its constants has in the whole recording."""


class _Numbering(dict[int, int]):
    def __call__(self, old: int) -> int:
        return self.setdefault(old, len(self))


def compact(recording: Recording) -> Compact:
    """Renumbers the tensors, scalars and constants of a result of sliced, in the order of their first use."""
    tensors, scalars, constants = _Numbering(), _Numbering(), _Numbering()
    new = Recording(calls=[renumbered(call, tensors, scalars) for call in recording.calls])
    new.results = {name: tensors(number) for name, number in recording.results.items()}
    new.assigned = {name: tensors(number) for name, number in recording.assigned.items()}
    keys = {"scalar": scalars, "constant": constants}
    for x in sorted(recording.inputs, key=lambda x: tensors[x.number]):
        key = keys[x.source](x.key) if x.source in keys else x.key
        new.inputs.append(x._replace(number=tensors[x.number], key=key))
    new.overwritten = {tensors[number] for number in recording.overwritten if number in tensors}
    new.layouts = [recording.layouts[number] for number in tensors]
    new.scalars = [recording.scalars[index] for index in scalars]
    new.constants = [recording.constants[index] for index in constants]
    new.locations = recording.locations
    return Compact(new, list(scalars), list(constants))
