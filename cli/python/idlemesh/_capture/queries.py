"""Computes the tensors that Python reads and that depend only on the batch, such as the condition of a branch.

The client has the batch, so it can run the few calls that lead to such a tensor. A recording then holds for the batches
that give the same answers.
"""

from collections.abc import Hashable, Sequence
from typing import Any

import torch

from .dataflow import compact, sliced
from .placeholder import Layout
from .recording import Query, Recording, arguments, flattened
from .scalars import digest


class Evaluator:
    """Runs on the client the calls of a recording that answer one query."""

    def __init__(self, recording: Recording, query: Query) -> None:
        self._part = compact(sliced(recording, query.calls, {"answer": query.number}, {})).recording
        self._buffers = query.buffers

    def answer(self, batch: Sequence[torch.Tensor]) -> torch.Tensor:
        """Computes the queried tensor for a batch, out of sight of the recorder."""
        part = self._part
        sources: dict[str, Any] = {
            "batch": batch,
            "variable": self._buffers,
            "constant": part.constants,
            "scalar": part.scalars,
        }
        values: dict[int | None, torch.Tensor] = {}
        with torch._C._DisableTorchDispatch(), torch._C.DisableTorchFunction(), torch._C._DisableAutocast():
            for x in part.inputs:
                values[x.number] = _laid_out(sources[x.source][x.key], x.layout, x.number in part.overwritten)
            for call in part.calls:
                args, kwargs = arguments(call, values.__getitem__, part.scalars.__getitem__)
                values.update(zip(call.results, flattened(call.op(*args, **kwargs))))
            return values[part.results["answer"]].clone()


def _laid_out(elements: Any, layout: Layout, is_overwritten: bool) -> torch.Tensor:
    """Returns the elements as an input for replaying recorded ATen calls.

    The tensor gets the strides of the recording, because views depend on them. It is a copy if a call overwrites it.
    """
    tensor = torch.as_tensor(elements, dtype=layout.dtype).detach().cpu().reshape(layout.shape)
    if tensor.stride() == layout.stride and not is_overwritten or 0 in layout.stride:
        return tensor
    return layout.empty().copy_(tensor)


def outcome_of(recording: Recording) -> Hashable:
    """Returns a value that is equal for recordings whose queries have had the same answers."""
    return tuple((query.number, digest(answer)) for query, answer in zip(recording.queries, recording.answers))


class BatchGuard:
    """Tells whether another batch of the same shapes gives a recording's queries the same answers."""

    def __init__(self, recording: Recording) -> None:
        pairs = zip(recording.queries, recording.answers, strict=True)
        self._expected = [(Evaluator(recording, query), answer) for query, answer in pairs]

    def holds(self, batch: Sequence[torch.Tensor]) -> bool:
        try:
            return all(torch.equal(evaluator.answer(batch), answer) for evaluator, answer in self._expected)
        except (IndexError, RuntimeError):  # The user's own code then gets the batch, and raises the error.
            return False
