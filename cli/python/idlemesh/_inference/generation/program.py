"""Writes the graphs of the steps into one model file, and the steps of a batch into a script.

Each tensor of the state is the start of a flat variable. All shapes of batch share those variables, so the device holds
only the largest KV cache.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from ..._base.tree import Array, flatten
from ..._capture.placeholder import Layout
from ..._capture.recording import Recording
from ..._compile.program import VARIANT, Program
from ..._compile.replay import NO_SLOTS, lower
from ..._format import onnx
from ..._format.contract import DATA_INPUT, DONE_OUTPUT, SCRIPT_INPUT
from ..._format.script import step_words
from ..._lower.encode import SEED, Encoded
from .cache import WRITE_SLICE
from .inputs import Inputs

TOKENS = "tokens"
_SEED = Layout.of_shape((2,), torch.int64)  # The data of each step starts with a seed of this layout.
_MAX_SEED = 1 << 24  # A script's data is float32.


def script_of(inputs: Inputs, prefill: int, decode: int, generator: torch.Generator) -> dict[str, Array]:
    """Returns the inputs of a job's sample, given the numbers of its graphs."""
    data: list[Tensor] = []
    words: list[int] = []
    length = 0

    def place(x: Any) -> tuple[int, int]:
        nonlocal length
        data.append(torch.cat([tensor.flatten().float() for tensor in flatten(x)[0]]))
        length += len(data[-1])
        return length - len(data[-1]), len(data[-1])

    mask = place(inputs.step(0).mask)
    for number, seed in enumerate(torch.randint(_MAX_SEED, (inputs.count, *_SEED.shape), generator=generator)):
        _, *own = inputs.step(number)
        ranges = [place(seed), mask, place(own if number else (own, inputs.prompt))]
        words += step_words(decode if number else prefill, False, ranges)
    return {SCRIPT_INPUT: np.array(words, np.int64), DATA_INPUT: torch.cat(data).numpy()}


def _variable(index: int | str) -> str:
    return f".state {index}"


class StepGraphs:
    """Adds the steps to a program. A step returns the tensors of the state under their indices, and DONE_OUTPUT."""

    def __init__(self, program: Program) -> None:
        self._program = program
        self._sizes: dict[str, int] = {}  # This has the number of elements of each variable.
        program.types = {SCRIPT_INPUT: np.dtype(np.int64), DATA_INPUT: np.dtype(np.float32)}

    def add(self, recording: Recording, from_data: int) -> int:
        """Adds a step's graph, and returns its number.

        The recording's first from_data inputs are read from the step's data, and the others from the state.
        """
        program = self._program
        batch = [x for x in recording.inputs if x.source == "batch"]
        names = [f"{program.prefix}operand {i}" for i in range(len(batch))]
        nodes, start = [], math.prod(_SEED.shape)
        for i, (x, name) in enumerate(zip(batch, names)):
            if i < from_data:
                nodes += self._read(name, DATA_INPUT, start, x.layout)
                start += math.prod(x.layout.shape)
            else:
                nodes += self._read(name, _variable(i - from_data), 0, x.layout)

        recording = replace(recording, results=_changed(recording, [x.number for x in batch[from_data:]]))
        graph = lower(recording, NO_SLOTS, stacks_results=False, rounds=False)
        encoded = program.encode(graph, recording, NO_SLOTS, names)
        results = dict(zip(recording.results, encoded.results))
        done = results.pop(DONE_OUTPUT)
        sizes = [math.prod(recording.layouts[recording.results[index]].shape) for index in results]
        nodes += encoded.nodes + self._store(list(map(_variable, results)), list(results.values()), sizes)
        program.variants.append(Encoded(nodes, [nodes[-1].outputs[0], done]))
        return len(program.variants) - 1

    def _read(self, name: str, vector: str, start: int, layout: Layout) -> list[onnx.Node]:
        """Returns the nodes that cut a tensor with a layout out of a flat vector, from start on, and give it a name."""
        size = math.prod(layout.shape)
        ends = (self._program.constants.add(f"vector {n}", np.array([n], np.int64)) for n in (start, start + size))
        call = {"args": ["self"], "shape": list(layout.shape)}
        nodes = [
            onnx.node("Slice", [vector if size else DATA_INPUT, *ends], [name + " elements"]),
            onnx.node("aten.view", [name + " elements"], [name + " shaped"], **call),
        ]
        if layout.dtype.is_floating_point:
            return [*nodes, onnx.node("Identity", [name + " shaped"], [name])]
        return [
            *nodes,
            onnx.node("aten._to_copy", [name + " shaped"], [name], **call, to=onnx.type_number(layout.dtype)),
        ]

    def _store(self, variables: Sequence[str], values: Sequence[str], sizes: Sequence[int]) -> list[onnx.Node]:
        """Returns the nodes that write values to the start of their variables.

        The last node depends on all writes, so that none is pruned, and its result is the first value.
        """
        prefix, zero = self._program.prefix, self._program.constants.number(0)
        copies, writes = [], []
        for variable, value, size in zip(variables, values, sizes):
            self._sizes[variable] = max(size, self._sizes.get(variable, 0))
            flat, detached, written = (f"{prefix}{stage} {variable}" for stage in ("flat", "detached", "written"))
            copies.append(onnx.node("idlemesh.Detach", [value], [detached], args=["self"]))
            writes.append(onnx.node("aten.view", [detached], [flat], args=["self"], shape=[size]))
            call = {"args": ["self", "source", "start"], "dim": 0}
            writes.append(onnx.node("idlemesh.WriteSlice", [variable, flat, zero], [written], "", **call))
        stored = [node.outputs[0] for node in writes[1::2]]
        return [*copies, *writes, onnx.node("idlemesh.Assign", [values[0], *variables, *stored], [prefix + TOKENS])]

    def save(self) -> Path:
        nodes = [onnx.node("Identity", [SCRIPT_INPUT], [VARIANT]), *self._read(SEED, DATA_INPUT, 0, _SEED)]
        for name, size in self._sizes.items():
            nodes.append(onnx.node("aten.zeros", [], ["initial " + name], shape=[size]))
            nodes.append(onnx.node("idlemesh.Variable", ["initial " + name], [name], name))
        self._program.selector = nodes + self._program.selector_by_shape()
        return self._program.save([TOKENS, DONE_OUTPUT])


def _changed(recording: Recording, state: Sequence[int]) -> dict[str, int]:
    """Returns the results that are not in their variables already, given the numbers of the state before the step."""
    in_place = {call.results[0] for call in recording.calls if call.op is WRITE_SLICE}
    unchanged = {(str(i), number) for i, number in enumerate(state) if number not in recording.overwritten}
    return {
        name: number
        for name, number in recording.results.items()
        if number not in in_place and (name, number) not in unchanged and 0 not in recording.layouts[number].shape
    }
