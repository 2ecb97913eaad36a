"""Clips gradients, and accumulates them over several batches."""

from collections.abc import Mapping, Sequence
from typing import Any

import torch

from . import _onnx as onnx
from ._encode import Encoded, encode
from ._errors import Unsupported
from ._optim import Optimizer
from ._program import RESULT, Program, value_name
from ._samples import StepKind
from ._trace import trace

GROUP_SIZE = "group size"  # the input with the number of batches since the last update


def clip(gradients: Sequence[Any], max_norm: float | None) -> list[Any]:
    """Scales gradients, of which some may be None, as clip_grad_norm_ does."""
    if max_norm is None:
        return list(gradients)
    norm = torch.stack([(g * g).sum() for g in gradients if g is not None]).sum().sqrt()
    factor = (max_norm / (norm + 1e-6)).clamp(max=1.0)
    return [None if g is None else g * factor for g in gradients]


class Accumulator:
    """The sums of a group's gradients. The update is the program's epilogue, so each shape is still traced once."""

    def __init__(self, program: Program, optimizer: Optimizer, max_norm: float | None) -> None:
        self._program, self._optimizer, self._max_norm = program, optimizer, max_norm
        self._sums: dict[str, str] = {}  # maps the name of a parameter to the graph's name for its sum

    def add(self, variant: Encoded, report: str, gradients: Mapping[str, str]) -> str:
        """Makes a variant add its gradients to the sums, and returns the name of the report after that."""
        if not self._sums:
            for name in gradients:
                variable = f".{name} (gradient)"  # The runner does not save a variable whose name starts with a dot.
                self._program.add_variable(variable, self._optimizer.parameters[name].shape)
                self._sums[name] = value_name(variable)
            self._program.epilogue = self._update()
        if set(gradients) != set(self._sums):
            raise Unsupported("with gradient accumulation, all batches must reach the same parameters")
        prefix = report + " sum "
        for name, total in self._sums.items():
            variant.nodes += [
                onnx.node("Add", [total, gradients[name]], [new := prefix + name]),
                onnx.node("idlemesh.Assign", [report, total, new], [report := new + " stored"]),
            ]
        return report

    def _update(self) -> Encoded:
        """Returns a graph that takes an optimizer step on the mean of the gradients, and clears the sums."""

        def average(report: torch.Tensor, size: torch.Tensor, *sums: torch.Tensor) -> list[Any]:
            report = torch.stack([report[0], torch.full((), float(StepKind.UPDATE))])
            return [report, *clip([total / size for total in sums], self._max_norm)]

        shapes = [list(self._optimizer.parameters[name].shape) for name in self._sums]
        graph = trace(average, [torch.empty(shape) for shape in ([2], [], *shapes)])
        update = encode(graph, [RESULT, GROUP_SIZE, *self._sums.values()], "epilogue ", self._program.constants)
        report, *means = update.results
        report = self._optimizer.add_updates(self._program, update, report, dict(zip(self._sums, means)))
        for total, shape in zip(self._sums.values(), shapes):
            update.nodes += [
                onnx.node("aten.zeros", [], [zeros := total + " zeros"], shape=shape),
                onnx.node("idlemesh.Assign", [report, total, zeros], [report := total + " cleared"]),
            ]
        update.results = [report]
        return update
