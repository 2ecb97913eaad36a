"""Turns the calls of a pipeline into scripts over one model file.

See gpu/model/onnx/script.go for the runner's side.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch

from ..._base.errors import Unsupported
from ..._base.tree import Array
from ..._compile.program import HOST_VALUES, MAX_VARIANTS, VARIANT, Program, value_name
from ..._compile.replay import NO_SLOTS, lower
from ..._compile.weight_files import WeightFiles
from ..._format import onnx
from ..._format.contract import DATA_INPUT, SCRIPT_INPUT
from ..._format.precision import Precision, stored_bytes
from ..._format.script import step_words
from ..._lower.encode import Encoded
from ..traced_model import is_full
from ..weights import Weights
from .components import Component
from .segments import NetworkStep, Piece, Register, Segment, cut
from .tracing import PipelineCall

IMAGES, FLAGS = "images", "flags"
# Networks are offloaded in turn if their weights exceed this, so that they and the activations fit 24 GB.
WEIGHT_BUDGET = 18 << 30


class Step(NamedTuple):
    """One evaluation of the model's graph."""

    graph: int
    unloads: bool
    data: Sequence[Piece]


Ranges = Iterable[tuple[int, int]]
"""The start and the length of some parts of a script's data."""


def encode_script(steps: Sequence[Step], place: Callable[[Piece], Ranges]) -> Array:
    """Returns a script, given a function that tells where a piece is in its data."""
    words = []
    for step in steps:
        ranges = [own for piece in step.data for own in place(piece) if own[1]]
        words += step_words(step.graph, step.unloads, ranges)
    return np.array(words, np.int64)


class Pool:
    """A vector in which equal parts are stored once."""

    def __init__(self, dtype: Any) -> None:
        self.length = 0
        self._dtype = dtype
        self._starts: dict[bytes, int] = {}

    def add(self, part: Array) -> tuple[int, int]:
        """Returns the start and the length of a part."""
        key = part.astype(self._dtype).tobytes()
        if key not in self._starts:
            self._starts[key] = self.length
            self.length += len(part)
        return self._starts[key], len(part)

    def vector(self) -> Array:
        return np.frombuffer(b"".join(self._starts), self._dtype)


def _component_of(part: Segment | NetworkStep) -> Component | None:
    return part.call.trace.component if isinstance(part, NetworkStep) else None


class ScriptedProgram:
    """A model file with a graph for each distinct step."""

    def __init__(
        self,
        directory: Path,
        weights: Weights,
        precision: Precision,
        data_file: str | None = None,
        files: WeightFiles | None = None,
    ) -> None:
        renamed = [onnx.node("Identity", [SCRIPT_INPUT], [VARIANT]), onnx.node("Identity", [DATA_INPUT], [HOST_VALUES])]
        self._weights = weights
        self._program = Program(directory, weights.variables, precision, data_file=data_file, files=files)
        self.locations = self._program.locations
        self._program.selector = [*renamed, *self._program.selector_by_shape()]
        self._program.types = {SCRIPT_INPUT: np.dtype(np.int64), DATA_INPUT: np.dtype(np.float32)}
        self._graphs: dict[Hashable, int] = {}
        self._registers: set[Register] = set()
        self._deferred: set[tuple[Any, int]] = set()
        self._bytes: dict[Component, int] = {}

    def add(self, call: PipelineCall) -> list[Step]:
        """Returns the steps of a call, and adds the graphs that are new."""
        parts = list(cut(call, self._deferred))
        unloading = self._offloading([_component_of(part) for part in parts])
        steps = []
        for i, part in enumerate(parts):
            if isinstance(part, Segment):
                steps.append(Step(self._graph_of_segment(part), False, part.data()))
            else:
                steps.append(Step(self._graph_of_network(part), i in unloading, part.data))
        self._weights.require_present(self._program.unwritten_weights())
        self._program.write_weights()
        return steps

    def is_full(self) -> bool:
        return is_full(self._program, self._weights)

    def save(self) -> Path:
        return self._program.save([IMAGES, FLAGS])

    def _offloading(self, components: Sequence[Component | None]) -> set[int]:
        """Returns the positions of the steps before which all weights must leave the device."""
        for component in components:
            if component and component not in self._bytes:
                parameters = component.module.parameters()
                self._bytes[component] = sum(stored_bytes(p, self._program.precision) for p in parameters)
        unloading = set()
        loaded = set(self._bytes)  # An earlier image may have left any of them.
        for position, component in enumerate(components):
            if component is None:
                continue
            loaded.add(component)
            if len(loaded) > 1 and sum(self._bytes[x] for x in loaded) > WEIGHT_BUDGET:
                unloading.add(position)
                loaded = {component}
        return unloading

    def _graph_of_segment(self, segment: Segment) -> int:
        recording = segment.recording
        key = recording.signature(), frozenset(recording.overwritten)
        if key not in self._graphs:
            self._declare(segment.registers)
            slots = segment.slots()
            graph = lower(recording, slots, stacks_results=False, rounds=False)
            encoded = self._program.encode(graph, recording, slots)
            self._add(key, encoded, list(recording.assigned))
        return self._graphs[key]

    def _graph_of_network(self, step: NetworkStep) -> int:
        trace = step.call.trace
        key = trace, step.operands, tuple(step.results)
        if key not in self._graphs:
            self._declare([*filter(None, step.operands), *step.results.values()])
            graph, recording = trace.component.lower(step.call.trace, step.results)
            names, nodes = self._operands(step)
            encoded = self._program.encode(graph, recording, NO_SLOTS, names)
            encoded.nodes[:0] = nodes
            self._add(key, encoded, [register.name for register in step.results.values()])
        return self._graphs[key]

    def _operands(self, step: NetworkStep) -> tuple[list[str], list[onnx.Node]]:
        """Returns the names of a network's operands, and the nodes that take some of them from the step's data."""
        names, nodes, start = [], [], 0
        for i, (register, tensor) in enumerate(zip(step.operands, step.call.trace.batch.tensors)):
            name = value_name(register.name) if register else f"{self._program.prefix}operand {i}"
            names.append(name)
            if register is None:
                nodes += self._from_data(name, start, tensor)
                start += tensor.numel()
        return names, nodes

    def _from_data(self, name: str, start: int, like: torch.Tensor) -> list[onnx.Node]:
        constants = self._program.constants
        ends = (constants.add(f"vector {n}", np.array([n], np.int64)) for n in (start, start + like.numel()))
        call = {"args": ["self"], "shape": list(like.shape)}
        dtype = torch.float32 if like.is_floating_point() else like.dtype
        return [
            onnx.node("Slice", [HOST_VALUES, *ends], [name + " elements"]),
            onnx.node("aten.view", [name + " elements"], [name + " shaped"], **call),
            onnx.node("aten._to_copy", [name + " shaped"], [name], **call, to=onnx.type_number(dtype)),
        ]

    def _declare(self, registers: Iterable[Register]) -> None:
        for register in sorted(set(registers) - self._registers, key=lambda register: register.name):
            self._registers.add(register)
            if math.prod(register.shape) == 0:
                raise Unsupported(f"the pipeline keeps an empty tensor of shape {list(register.shape)}")
            if register.dtype.is_floating_point:
                self._program.declare(register.name, register.name, register.shape)
            else:  # The variable takes its type from its initial value.
                zeros = torch.zeros(register.shape, dtype=register.dtype).numpy()
                self._program.declare(register.name, register.name, zeros)

    def _add(self, key: Hashable, encoded: Encoded, assigned: Sequence[str]) -> None:
        """Adds a graph. If it assigns registers, it returns numbers that the runner need not wait for."""
        program = self._program
        if len(program.variants) == MAX_VARIANTS:
            raise Unsupported(f"the pipeline needs more than {MAX_VARIANTS} different graphs; use fewer sizes")
        if assigned:
            zero, done = program.constants.number(0.0), program.prefix + "assigned"
            assignment = onnx.node("idlemesh.Assign", [zero, *map(value_name, assigned), *encoded.results], [done])
            encoded = Encoded([*encoded.nodes, assignment], [done, zero])
        self._graphs[key] = len(program.variants)
        program.variants.append(encoded)
