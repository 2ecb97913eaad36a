"""Records the code between a pipeline's networks, such as guidance and the scheduler's step."""

from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import torch
from torch.overrides import _pop_mode_temporarily
from torch.utils._python_dispatch import _disable_current_modes

from ..._base.source import here
from ..._capture.environment import WhileRecording
from ..._capture.placeholder import Layout, Placeholder, is_stale, mark_stale, refuse, storage_id
from ..._capture.recorder import History, Recorder
from ..._capture.recording import LIST, TENSOR, Call, schema_of, written_tensors
from ..._capture.scalars import require_exact
from ..._ops.aten import aten, tensors_in

_MIN_REPEATED = 1 << 16  # A host tensor of this many elements is checked for zeros and repeats before it is sent.

Draw = Callable[[Any, Sequence[Any], dict[str, Any]], Any]
"""Returns the result of a call of a random operator, given the operator and its arguments."""


@dataclass(frozen=True)
class Fill:
    """A tensor that each request to an exported pipeline supplies."""

    kind: str
    index: int
    count: int


class _NoVariables:
    """Tells a recorder that every tensor from outside is a value on the host."""

    def name_of(self, tensor: torch.Tensor) -> str | None:
        return None

    def is_known(self, name: str) -> bool:
        return False

    def is_on_host(self, tensor: torch.Tensor) -> bool:
        return True


def _has_deferred(args: Sequence[Any], kwargs: dict[str, Any]) -> bool:
    """Reports whether only the mesh will have the elements of one of a call's arguments."""
    return any(map(is_stale, tensors_in([*args, *kwargs.values()])))


class GlueRecorder(Recorder):
    """Records only the calls that depend on a placeholder. The others run, and their results become constants."""

    def __init__(self, history: History) -> None:
        super().__init__(_NoVariables(), history)
        self.draw: Draw = lambda op, args, kwargs: op(*args, **kwargs)
        # A real tensor is kept here with its number once the mesh writes to it. The key is its storage.
        self._adopted: dict[Hashable, tuple[torch.Tensor, int]] = {}

    def base(self, number: int) -> int:
        """Returns the number of the tensor that owns the memory of another."""
        return self._bases[number]

    def add_fill(self, fill: Fill, shape: Sequence[int], dtype: torch.dtype) -> Placeholder:
        return self.add_input("batch", fill, Layout.of_shape(tuple(shape), dtype))

    def number(self, tensor: torch.Tensor) -> int:
        """Returns a tensor's number. A host tensor gets a new number at each use, because it may have changed."""
        number = self.find(tensor)
        if number is not None:
            return number
        if storage_id(tensor) in self._adopted:
            return self._view_of_adopted(tensor)
        return self._copy(tensor)

    def _copy(self, tensor: torch.Tensor) -> int:
        """Adds a host tensor as a constant, and returns its number. A large one is not sent if it only repeats."""
        if is_stale(tensor):
            return self._constant(tensor)  # _constant raises the refusal for a stale tensor.
        with torch._C._DisableTorchDispatch():
            tensor = tensor.detach().cpu()
            is_large = tensor.numel() >= _MIN_REPEATED
            layout = Layout.of_shape(tuple(tensor.shape), tensor.dtype)
            if is_large and not tensor.any():
                return self._add_call(aten.zeros.default, ((LIST, *layout.shape),), layout, dtype=tensor.dtype)
            if is_large and 0 in tensor.stride():
                distinct = tensor[tuple(slice(None if stride else 1) for stride in tensor.stride())]
                base = self._copy_whole(distinct)
                layout = Layout.of(self.recording.layouts[base].empty().expand(layout.shape))
                return self._add_call(aten.expand.default, ((TENSOR, base), (LIST, *layout.shape)), layout, base)
            return self._copy_whole(tensor)

    def _copy_whole(self, tensor: torch.Tensor) -> int:
        if not tensor.is_floating_point() and tensor.numel():
            require_exact(int(tensor.long().abs().max()))
        return self._constant(torch.empty(tensor.shape, dtype=tensor.dtype).copy_(tensor), is_fresh=True)

    def _add_call(self, op: Any, args: tuple[Any, ...], layout: Layout, base: int | None = None, **kwargs: Any) -> int:
        """Records a call that the pipeline has not made, and returns the number of its result."""
        number = self._new(layout, object() if base is None else self._storages[base], None, base)
        self.recording.calls.append(Call(op, args, tuple(kwargs.items()), (number,)))
        self.recording.locations.append(here())
        return number

    def _adopt(self, tensor: torch.Tensor) -> None:
        """Moves all the memory of a real tensor to the mesh, so that its other views see a write too."""
        whole = tensor.new_empty(0).set_(tensor.untyped_storage())
        number = self._copy(whole)
        self._stale.add(number)
        self._adopted[storage_id(tensor)] = tensor, number
        mark_stale(tensor)

    def _view_of_adopted(self, tensor: torch.Tensor) -> int:
        _, base = self._adopted[storage_id(tensor)]
        layout = Layout.of(tensor)
        templates = (TENSOR, base), (LIST, *layout.shape), (LIST, *layout.stride), layout.offset
        number = self._add_call(aten.as_strided.default, templates, layout, base)
        self._bind(tensor, number)
        return number

    def __torch_dispatch__(self, op: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if op.namespace == "aten" and schema_of(op).is_random:
            return self._draw_on_host(op, args, kwargs)
        if not _has_deferred(args, kwargs):
            return op(*args, **kwargs)
        for tensor in written_tensors(op, args, kwargs):
            if not is_stale(tensor):
                self._adopt(tensor)
        if op is aten.index.Tensor:
            args = [args[0], _without_masks(args[1])]
        return super().__torch_dispatch__(op, types, args, kwargs)

    def _draw_on_host(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Draws the numbers that eager PyTorch would, so that a seeded generator gives the same image."""
        if op.overloadpacket.__name__.endswith("_like"):
            args = [torch.empty(args[0].shape, dtype=args[0].dtype), *args[1:]]
        if _has_deferred(args, kwargs):
            refuse(f"random numbers are drawn before the run, so {op.overloadpacket} cannot depend on a network, as in")
        return self.draw(op, args, kwargs)


def _without_masks(indices: Sequence[Any]) -> list[Any]:
    """Replaces each boolean index on the host by the positions that it selects, which gives the result a shape."""
    replaced: list[Any] = []
    for index in indices:
        is_mask = index is not None and index.dtype is torch.bool and not is_stale(index)
        replaced += index.nonzero().unbind(1) if is_mask else [index]
    return replaced


class _GlueMode(WhileRecording):
    """Leaves calls on the host as they are, so that a scheduler can read and change its own tensors."""

    def call(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        if _has_deferred(args, kwargs):
            return super().call(func, args, kwargs)
        return func(*args, **kwargs)


@contextmanager
def recording(recorder: GlueRecorder) -> Iterator[None]:
    with torch.no_grad(), _GlueMode(recorder), recorder:
        yield


@contextmanager
def paused() -> Iterator[None]:
    """Suspends the modes that the context manager recording has entered."""
    with _pop_mode_temporarily(), _disable_current_modes():
        yield
