"""Compares the graphs of a script's first step with eager PyTorch, to find faults of lowering before the user pays.

Only a graph whose inputs have not reached the device yet is compared, so the comparison never downloads anything.
"""

import math
from dataclasses import replace

import torch
from torch.fx import GraphModule

from .._base import cache
from .._capture.recording import Recording
from .._compile.compare import (
    GraphInterpreter,
    Outcome,
    SameValues,
    TooLarge,
    require_agreement,
    require_memory,
    require_time,
    warn_skipped,
)
from .._compile.keys import graph_key
from .._compile.replay import NO_SLOTS
from .buffers import Buffer, Zeros
from .eager import evaluate, pending_elements
from .segment import Segment


def compare(segment: Segment, recording: Recording, graph: GraphModule) -> None:
    """Raises Unsupported if a lowered graph gives other results than its calls. It warns if it cannot tell."""
    key = graph_key(recording, NO_SLOTS, stacks_results=False)
    verdict = key and cache.key("agrees", key)
    if any(buffer.upload is None for buffer in segment.inputs) or verdict and cache.get(verdict) is not None:
        return
    created = (value.layout for entry in segment.entries for value in entry.results)
    recording.bytes = sum(math.prod(layout.shape) * layout.dtype.itemsize for layout in created)
    try:
        require_memory(recording)
        _Comparison(segment, recording, graph, require_time(recording)).run()
    except TooLarge as reason:
        warn_skipped(str(reason), "the first step")
        return
    except (IndexError, RuntimeError):  # PyTorch refuses the data, and the device will name the line that has it.
        return
    if verdict:
        cache.put(verdict, b"")


class _Comparison:
    def __init__(self, segment: Segment, recording: Recording, graph: GraphModule, seconds: int) -> None:
        self._segment = segment
        self._recording = recording
        self._graph = graph
        self._seconds = seconds
        self._inputs = {x: elements for x in segment.inputs if (elements := pending_elements(x)) is not None}
        self._outputs = dict(zip(recording.assigned, segment.outputs))

    def run(self) -> None:
        want, got = self._outcomes(self._inputs)
        require_agreement(self._recording, want, got, self._initial, self._perturbed)

    def _initial(self, name: str) -> torch.Tensor:
        return self._inputs.get(self._outputs[name], torch.zeros(()))

    def _outcomes(self, inputs: dict[Buffer, torch.Tensor]) -> tuple[Outcome, Outcome]:
        entries = [replace(entry, seed=None) for entry in self._segment.entries]  # SameValues draws for them.
        with SameValues((), {}, self._seconds):
            eager = evaluate(entries, inputs.__getitem__, set(self._outputs.values()))
        want = {name: eager[buffer] for name, buffer in self._outputs.items()}
        results = GraphInterpreter(self._graph).call([*inputs.values(), torch.zeros(0)])
        return want, dict(zip(self._outputs, results, strict=True))

    def _perturbed(self, seed: int, size: float) -> tuple[Outcome, Outcome]:
        generator = torch.Generator().manual_seed(seed)
        inputs = dict(self._inputs)
        for buffer, x in self._inputs.items():
            if x.is_floating_point() and buffer.upload is not Zeros.ZEROS:
                inputs[buffer] = x.clone().mul_(1 + size * torch.randn(x.shape, generator=generator))
        return self._outcomes(inputs)
