"""Records one call of a user's function."""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from enum import Enum
from typing import Any

import numpy as np
import torch

from .._base.errors import Unsupported
from .._base.tree import Structure, flatten, is_tensor
from .._ops.encoder import PADDING
from .autocast import following_autocast
from .environment import WhileRecording, compiling
from .placeholder import Layout, refuse
from .queries import Evaluator
from .recorder import History, Recorder, Variables
from .recording import Query, Recording
from .state import State

Function = Callable[[Any], Mapping[str, torch.Tensor]]
"""A function of a batch that returns named tensors."""

_IMMUTABLE = (type(None), bool, int, float, str, bytes, Enum, torch.dtype, torch.device, np.generic)


@dataclass(frozen=True)
class Batch:
    """A batch, split into its tensors on the CPU and the structure that holds its other values."""

    tensors: Sequence[torch.Tensor]
    structure: Structure
    is_readable: bool = False
    """Whether Python may read the tensors. The caller must then check a BatchGuard before it reuses a recording."""
    answers: Sequence[torch.Tensor] | None = None
    """If the batch has no elements, the answers that the recording's queries get, in their order."""
    is_internal: bool = False
    """Whether this package has made the batch's Python values, so that their repr says all about them."""

    def answer(self, recording: Recording, query: Query) -> torch.Tensor | None:
        """Returns the elements that Python gets for a query, or None if Python must not read this batch."""
        if self.answers is None:
            return Evaluator(recording, query).answer(self.tensors) if self.is_readable else None
        answer = next(iter(self.answers[len(recording.answers) :]), None)
        layout = recording.layouts[query.number]
        if answer is None or (answer.shape, answer.dtype) != (layout.shape, layout.dtype):
            refuse(
                "something that the package cannot see has changed what is read of the batch; pass trace_every_step=True"
            )
        return answer

    @staticmethod
    def of(batch: Any, is_readable: bool = False) -> "Batch":
        tensors, structure = flatten(batch, _is_data)
        return Batch([_as_tensor(x) for x in tensors], structure, is_readable)

    def kind(self) -> Hashable | None:
        """Returns a value that is equal for batches that differ only in their tensors' sizes and elements.

        It returns None if the batch has a mutable Python value, whose equality would prove nothing.
        """
        types = tuple((x.dim(), x.dtype) for x in self.tensors)
        if self.is_internal:
            return repr(self.structure), types
        return (self.structure, types) if _is_comparable(self.structure) else None

    def sizes(self) -> tuple[int, ...]:
        return tuple(size for tensor in self.tensors for size in tensor.shape)


def _is_comparable(structure: Structure) -> bool:
    """Reports whether a structure holds only immutable values, so that an equal structure must behave the same."""
    return all(isinstance(constant, _IMMUTABLE) for constant in structure.constants())


def _is_data(x: Any) -> bool:
    """Reports whether x goes to the mesh. An array of texts, such as file names, stays a Python value."""
    is_text = isinstance(x, np.ndarray) and x.size > 0 and isinstance(x.flat[0], (str, bytes))
    return is_tensor(x) and not is_text


def _as_tensor(x: Any) -> torch.Tensor:
    if isinstance(x, np.ndarray):
        if x.dtype.kind not in "biuf":
            raise Unsupported(f"a batch has an array of type {x.dtype}, but the mesh has only numbers")
        x = torch.from_numpy(np.array(x))
    tensor: torch.Tensor = x.detach().cpu()
    return tensor


class Tracer:
    """Records functions that use one state."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._history = History()

    def new_recorder(self, variables: Variables | None = None) -> Recorder:
        return Recorder(variables or self._state, self._history)

    def record(self, recorder: Recorder, function: Function, batch: Batch, around: AbstractContextManager[Any]) -> None:
        """Records function(batch) within the context around, with its results and the variables that it changes."""
        inputs = [recorder.add_input("batch", i, dense_layout(x)) for i, x in enumerate(batch.tensors)]
        recorder.answer = batch.answer
        with around, _recording(recorder):
            results = function(batch.structure.fill(inputs))
        recorder.recording.results = {name: recorder.number(tensor) for name, tensor in results.items()}
        recorder.recording.assigned = self._state.end_step(recorder)


@contextmanager
def _recording(recorder: Recorder) -> Iterator[None]:
    with compiling(True), PADDING.applied(), following_autocast(), WhileRecording(recorder), recorder:
        yield


def dense_layout(tensor: torch.Tensor) -> Layout:
    """Returns the layout of a tensor's clone, which keeps the order of the axes in memory but closes the gaps."""
    if tensor.layout is torch.strided and tensor.is_contiguous():
        return Layout.of_shape(tuple(tensor.shape), tensor.dtype)
    return Layout.of(torch.empty_like(tensor))
