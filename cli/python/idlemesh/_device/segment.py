"""Turns a part of the queue into the description of a graph, and into the tensors on which that graph runs."""

import hashlib
from array import array
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from itertools import chain, compress
from operator import attrgetter
from typing import Any

import numpy as np

from .._base.tree import Array
from .._capture.placeholder import Layout
from .._capture.recording import Input, Recording
from .._ops.checks import is_checked_by_runner
from .buffers import Buffer, Entry, Value

_INPUT = -1  # This number stands for an input in a segment's form.
_MAX_REMEMBERED_ENTRIES = 100_000

# With these getters, the built-in map walks a step's calls several times as fast as a comprehension does.
_signature_of = attrgetter("signature")
_operands_of = attrgetter("operands")
_results_of = attrgetter("results")
_scalars_of = attrgetter("scalars")
_seed_of = attrgetter("seed")
_buffer_of = attrgetter("buffer")
_path_of = attrgetter("path")


def needed_entries(entries: Sequence[Entry], wanted: Iterable[Buffer]) -> list[Entry]:
    """Returns the entries on which the final elements of some buffers depend."""
    needed = set(wanted)
    found = []
    for entry in reversed(entries):
        operands = entry.operands
        is_needed = False
        for value in entry.results:
            is_needed |= value.buffer in needed
        for position in entry.signature.written:
            is_needed |= operands[position].buffer in needed
        if is_needed:
            found.append(entry)
            needed.update([value.buffer for value in operands])
    found.reverse()
    return found


def must_run(entry: Entry) -> bool:
    """Reports whether a call can fail, so that the device must run it even if nothing uses its result."""
    if not entry.signature.may_fail:
        return False
    results = [*entry.results, *(entry.operands[i] for i in entry.signature.written)]
    return bool(results) and is_checked_by_runner(entry.signature.op, results[0].layout.dtype)


def changed_buffers(entries: Sequence[Entry]) -> set[Buffer]:
    """Returns the buffers that some entries create or overwrite."""
    created = {value.buffer for entry in entries for value in entry.results}
    return created.union([entry.operands[i].buffer for entry in entries for i in entry.signature.written])


class _Structure:
    """The graph that segments with the same calls and the same flow of data share.

    It refers to no buffer, but only to *places*, which are positions in the list of buffers that Structures.of returns.
    """

    def __init__(self, entries: Sequence[Entry], wanted: Collection[Buffer], places: Mapping[Buffer, int]) -> None:
        """places has the position of each of these entries' buffers, which holds for any segment of this structure."""
        needed = set(map(id, needed_entries(entries, wanted)))
        self.is_needed = [id(entry) in needed for entry in entries]
        self.unchecked = [i for i, entry in enumerate(entries) if not self.is_needed[i] and must_run(entry)]
        numbering = _Numbering()
        for position, entry in enumerate(compress(entries, self.is_needed)):
            numbering.add(position, entry)
        self.may_fail = [entry.signature.may_fail for entry in compress(entries, self.is_needed)]
        outputs = sorted(wanted, key=numbering.roots.__getitem__)
        self.steps = numbering.steps
        self.positions = numbering.positions
        self.inputs = [places[buffer] for buffer in numbering.inputs]
        self.outputs = [places[buffer] for buffer in outputs]
        self.results = [numbering.roots[buffer] for buffer in outputs]
        self.overwritten = numbering.overwritten

        form = array("q", [len(self.results), *self.results])
        for step in self.steps:
            form.extend([_INPUT] if type(step) is Layout else [step[0].form, *step[1:]])
        self.form = form.tobytes()
        self.integers = np.concatenate([step[0].integers for step in self.steps if type(step) is not Layout])
        self.digest = hashlib.sha256(self.integers.data).digest()


class _Numbering:
    """Gives a number to each tensor of a graph, and lists the steps that make those tensors.

    A step is the layout of an input, or a tuple of a signature and the numbers of its operands.
    """

    def __init__(self) -> None:
        self.steps: list[Any] = []
        self.positions: list[int] = []
        self.inputs: list[Buffer] = []
        self.roots: dict[Buffer, int] = {}
        self.overwritten: set[int] = set()
        self._count = 0
        self._numbers: dict[Value, int] = {}
        # This maps the step of a view operator to the number of its first result.
        self._views: dict[tuple[Any, int], int] = {}

    def add(self, position: int, entry: Entry) -> None:
        numbers = self._numbers
        step = [numbers[value] if value in numbers else self._introduce(position, value) for value in entry.operands]
        self.steps.append((entry.signature, *step))
        self.positions.append(position)
        for operand in entry.signature.written:
            self.overwritten.add(self.roots[entry.operands[operand].buffer])
        for value in entry.results:
            numbers[value] = self.roots[value.buffer] = self._count
            self._count += 1

    def _introduce(self, position: int, value: Value) -> int:
        """Numbers an input or a view at its first use."""
        if value.parent is None or value.path is None:
            number = self.roots[value.buffer] = self._count
            self._count += 1
            self.steps.append(value.layout)
            self.inputs.append(value.buffer)
        else:
            view, index, _ = value.path
            parent = self._numbers.get(value.parent)
            step = view, self._introduce(position, value.parent) if parent is None else parent
            if step not in self._views:
                self._views[step] = self._count
                self._count += len(view.created)
                self.steps.append(step)
                self.positions.append(position)
            number = self._views[step] + index
        self._numbers[value] = number
        return number


class Structures:
    """Remembers the structures of recent segments, because numbering a step's calls takes as long as queueing them."""

    def __init__(self) -> None:
        self._recent: dict[Hashable, _Structure] = {}  # The most recently used structure is last.
        self._entries = 0

    def of(self, entries: Sequence[Entry], wanted: Collection[Buffer]) -> tuple[_Structure, Sequence[Buffer]]:
        """Returns the structure that computes the wanted buffers, and the buffers to which its places refer."""
        operands = list(chain.from_iterable(map(_operands_of, entries)))
        buffers = list(map(_buffer_of, chain(operands, chain.from_iterable(map(_results_of, entries)))))
        places = dict(zip(buffers, range(len(buffers))))
        key = (
            tuple(map(_signature_of, entries)),
            tuple(map(_path_of, operands)),
            array("i", map(places.__getitem__, buffers)).tobytes(),
            frozenset(map(places.__getitem__, wanted)),
        )
        structure = self._recent.pop(key, None)
        if structure is None:
            structure = _Structure(entries, wanted, places)
            self._entries += len(entries)
        self._recent[key] = structure
        while self._entries > _MAX_REMEMBERED_ENTRIES:
            self._entries -= len(self._recent.pop(next(iter(self._recent))).is_needed)
        return structure, buffers


class Segment:
    """The calls that give some buffers their values. Segments with equal forms and integers differ only in data."""

    def __init__(self, entries: Sequence[Entry], wanted: Collection[Buffer], known: Structures | None = None) -> None:
        structure, buffers = (known or Structures()).of(entries, wanted)
        self._structure = structure
        self.entries = list(compress(entries, structure.is_needed))
        self.unchecked = [entries[position] for position in structure.unchecked]
        """The calls that the segment leaves out although they can fail."""
        self.inputs = [buffers[place] for place in structure.inputs]
        self.outputs = [buffers[place] for place in structure.outputs]
        self.scalars: list[float] = list(chain.from_iterable(map(_scalars_of, self.entries)))
        self.seeds = [seed for seed in map(_seed_of, self.entries) if seed is not None]
        self.positions = structure.positions
        """For each call of the recording, the index of its entry.

        A view has the index of the first entry that reads it.
        """
        self.fallible_locations = tuple(entry.location for entry in compress(self.entries, structure.may_fail))
        """The source lines of the calls that invalid elements can make fail."""
        self.form = structure.form
        """A value that is equal for segments that differ only in their integers, such as their sizes."""
        self.integers: Array = structure.integers
        self.digest = structure.digest
        """A hash of the integers."""

    def recording(self) -> Recording:
        """Returns the segment as a Recording, which the compiler takes just as it takes that of a traced function."""
        recording = Recording(scalars=list(self.scalars))
        layouts = recording.layouts
        scalars = 0
        for step in self._structure.steps:
            if isinstance(step, Layout):
                recording.inputs.append(Input(len(layouts), "batch", len(recording.inputs), step))
                layouts.append(step)
                continue
            signature, *operands = step
            results: list[int | None] = []
            for layout in signature.created:
                results.append(None if layout is None else len(layouts))
                layouts += [] if layout is None else [layout]
            call = signature.call_on(operands, scalars)
            recording.calls.append(call._replace(results=tuple(results)))
            scalars += signature.scalar_count
        recording.overwritten = set(self._structure.overwritten)
        recording.assigned = {str(i): number for i, number in enumerate(self._structure.results)}
        recording.locations = [self.entries[position].location for position in self.positions]
        return recording
