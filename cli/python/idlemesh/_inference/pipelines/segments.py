"""Cuts the recording of a pipeline's glue into the segments between its networks.

Tensors that outlive a segment stay in registers, which are variables on the device. A network reads and writes
registers of its own, so that one graph serves all its calls. The other tensors are assigned to registers by their age,
so that the segments of successive denoising steps are equal apart from their data.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import torch

from ..._base.tree import Array, to_numpy
from ..._capture.recording import LIST, SCALAR, TENSOR, Input, Recording, arguments, schema_of
from ..._capture.scalars import Slots
from .glue import Fill, GlueRecorder
from .tracing import NetworkCall, PipelineCall

Piece = Array | Fill
"""A part of a step's data. An array is a vector of float32, or of int32 if its tensor has no floats."""


class Register(NamedTuple):
    """A variable on the device."""

    role: str
    index_: int
    shape: tuple[int, ...]
    dtype: torch.dtype

    @property
    def name(self) -> str:
        """The variable's name. Its leading dot keeps the runner from saving it."""
        return f".{self.role} {self.index_} {str(self.dtype).removeprefix('torch.')}{list(self.shape)}"


@dataclass
class NetworkStep:
    """The call of a network, with the place of each of its tensors."""

    call: NetworkCall
    operands: tuple[Register | None, ...]
    """The register of each operand, or None for an operand that comes from the step's data."""
    results: dict[int, Register]
    """The register of each result that is used, by the result's position."""
    data: list[Piece]


class Segment:
    """A part of the glue as a recording of its own. All its scalars and constants are data."""

    def __init__(self, cutter: "_Cutter", stored: Mapping[int, Register]) -> None:
        self.recording = Recording()
        self.registers: set[Register] = set()
        self.changed: set[int] = set()
        """The bases that the segment creates or overwrites, by their numbers in the glue."""
        self._cutter, self._glue, self._stored = cutter, cutter.glue.recording, stored
        self._numbers: dict[int, int] = {}  # This maps the glue's numbers of tensors to the segment's own.
        self._constants: list[Piece] = []

    def add_call(self, index: int) -> None:
        """Copies the glue's call with this index into the segment, and notes the tensors that it creates or changes."""
        call = self._glue.calls[index]
        schema = schema_of(call.op)
        args = tuple(map(self._renumber, call.args))
        kwargs = tuple((name, self._renumber(template)) for name, template in call.kwargs)
        results = tuple(None if number is None else self._new(number) for number in call.results)
        self.recording.calls.append(call._replace(args=args, kwargs=kwargs, results=results))
        self.recording.locations.append(self._glue.locations[index])
        if not schema.is_view:
            self.changed.update(number for number in call.results if number is not None)
        templates = dict(zip(schema.names, call.args)) | dict(call.kwargs)
        for name in schema.written:
            base = self._cutter.glue.base(templates[name][1])  # type: ignore[index]
            self.changed.add(base)
            self.recording.overwritten.add(self.number(base))

    def assign(self, register: Register, number: int) -> None:
        self.registers.add(register)
        self.recording.assigned[register.name] = self.number(number)

    def number(self, number: int) -> int:
        """Returns the segment's number for a tensor of the glue.

        A view from an earlier segment is made again here, because only its base is kept in a register.
        """
        if number in self._numbers:
            return self._numbers[number]
        if number in self._cutter.views:
            self.add_call(self._cutter.views[number])
            return self._numbers[number]
        layout, recording = self._glue.layouts[number], self.recording
        if number in self._stored:
            self.registers.add(self._stored[number])
            recording.inputs.append(Input(self._new(number), "variable", self._stored[number].name, layout))
        else:
            recording.inputs.append(Input(self._new(number), "constant", len(self._constants), layout))
            recording.constants.append(torch.empty(layout.shape, device="meta"))
            self._constants.append(self._cutter.piece(number))
        return self._numbers[number]

    def slots(self) -> Slots:
        """Returns the places of the scalars and the constants in the segment's data."""
        size = len(self.recording.scalars)
        starts = []
        for constant in self.recording.constants:
            starts.append(size)
            size += constant.numel()
        return Slots(tuple((i, i) for i in range(len(self.recording.scalars))), tuple(enumerate(starts)), size)

    def data(self) -> list[Piece]:
        with np.errstate(over="ignore"):  # The extremes of float64 become infinite.
            return [np.array(self.recording.scalars, np.float32), *self._constants]

    def _new(self, number: int) -> int:
        self._numbers[number] = len(self.recording.layouts)
        self.recording.layouts.append(self._glue.layouts[number])
        return self._numbers[number]

    def _renumber(self, template: Any) -> Any:
        tag = template[0] if type(template) is tuple else None
        if tag == TENSOR:
            return TENSOR, self.number(template[1])
        if tag == LIST:
            return (LIST, *map(self._renumber, template[1:]))
        if tag == SCALAR:
            self.recording.scalars.append(self._glue.scalars[template[1]])
            return SCALAR, len(self.recording.scalars) - 1, template[2]
        return template


class _Cutter:
    def __init__(self, call: PipelineCall, deferred: set[tuple[Any, int]]) -> None:
        self.glue: GlueRecorder = call.glue
        self._call, self._deferred = call, deferred
        recording = self.glue.recording
        self._inputs = {x.number: x for x in recording.inputs}
        self.views: dict[int, int] = {}
        """The index of the call that has made each view."""
        self._last_use: dict[int, int] = {}  # This has the last segment that reads each base.
        self._members: list[list[int]] = []  # This has the indices of each segment's calls, without those of views.
        start = 0
        for network in [*call.calls, None]:
            end = network.position if network else len(recording.calls)
            self._scan(range(start, end), network.operands if network else call.results)
            start = end
        for network in call.calls:
            deferred.update((network.trace, i) for i, x in enumerate(network.operands) if not self._is_on_host(x))

    def _scan(self, indices: range, needed: list[int]) -> None:
        members, read = [], list(needed)
        for index in indices:
            call = self.glue.recording.calls[index]
            if schema_of(call.op).is_view:
                self.views.update((number, index) for number in call.results if number is not None)
            else:
                members.append(index)
                arguments(call, read.append, int)
        self._last_use.update((self.glue.base(number), len(self._members)) for number in read)
        self._members.append(members)

    def _is_on_host(self, number: int) -> bool:
        is_constant = number in self._inputs and self._inputs[number].source in ("constant", "scalar")
        return is_constant and number not in self.glue.recording.overwritten

    def piece(self, number: int) -> Piece:
        """Returns the data for an input of the glue."""
        x, recording = self._inputs[number], self.glue.recording
        if isinstance(x.key, Fill):
            return x.key
        elements = recording.scalars[x.key] if x.source == "scalar" else to_numpy(recording.constants[x.key])
        return np.asarray(elements, np.float32 if x.layout.dtype.is_floating_point else np.int32).reshape(-1)

    def _register(self, role: str, index: int, number: int) -> Register:
        layout = self.glue.recording.layouts[number]
        return Register(role, index, layout.shape, layout.dtype)

    def steps(self) -> Iterator[Segment | NetworkStep]:
        """Yields the segments and the networks' calls in their order, without those whose results nothing needs."""
        stored: dict[int, Register] = {}
        for position, members in enumerate(self._members):
            segment = Segment(self, stored)
            for index in members:
                segment.add_call(index)
            if position == len(self._call.calls):
                segment.recording.results = {str(i): segment.number(x) for i, x in enumerate(self._call.results)}
                yield segment
                return
            step = self._network_step(self._call.calls[position], segment)
            stored = self._keep(segment, stored, position)
            stored.update((step.call.results[i], register) for i, register in step.results.items())
            if segment.recording.assigned:
                yield segment
            if step.results:
                yield step

    def _network_step(self, call: NetworkCall, before: Segment) -> NetworkStep:
        """Returns the step for a network's call, and makes the segment before it store the operands in registers.

        An operand that has always been a host tensor comes from the step's data instead.
        """
        operands: list[Register | None] = []
        data = []
        for i, number in enumerate(call.operands):
            if (call.trace, i) in self._deferred:
                register = self._register("operand", i, number)
                before.assign(register, number)
                operands.append(register)
            else:
                data.append(self.piece(number))
                operands.append(None)
        results = {i: self._register("result", i, x) for i, x in enumerate(call.results) if x in self._last_use}
        return NetworkStep(call, tuple(operands), results, data)

    def _keep(self, segment: Segment, stored: Mapping[int, Register], position: int) -> dict[int, Register]:
        """Makes a segment store the tensors that later segments read, and returns their registers."""
        kept = {}
        taken: Counter[Register] = Counter()
        for base in sorted(stored.keys() | segment.changed):
            if self._last_use.get(base, position) <= position:
                continue
            first = self._register("register", 0, base)
            kept[base] = first._replace(index_=taken[first])
            taken[first] += 1
            if kept[base] != stored.get(base) or base in segment.changed:
                segment.assign(kept[base], base)
        return kept


def cut(call: PipelineCall, deferred: set[tuple[Any, int]]) -> Iterator[Segment | NetworkStep]:
    """Yields the steps of a pipeline's call. The last is a segment with the results.

    deferred has the trace and the position of each network operand that the mesh has computed in any call so far. Such
    an operand is always passed in a register, so that calls share a graph. The set is updated.
    """
    return _Cutter(call, deferred).steps()
