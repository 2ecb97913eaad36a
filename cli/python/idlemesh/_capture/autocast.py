"""Follows which calls a program has asked to compute in 16 bits.

PyTorch's own autocast never converts a tensor on the mesh. Instead, the runner rounds the operands of those calls'
matrix products. A gradient has the precision of its forward call, which is found by the sequence number of its node.
"""

import bisect
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from weakref import WeakSet

import torch
import torch.utils.checkpoint

from .._base.patching import SharedPatch, wrap

_MAX_CHANGES = 100_000  # The gradients of forward calls from before so many changes compute in float32.

AUTOCAST_MODULES = WeakSet[torch.nn.Module]()
"""The modules that a trainer would have wrapped in autocast."""


class _Scopes(threading.local):
    def __init__(self) -> None:
        self.open = [False]
        self.on_gpu = [False]
        # From each of these sequence numbers on, autograd's nodes alternately have and lack 16 bits.
        self.changes: list[int] = []

    def push(self, asks: bool, on_gpu: bool | None = None) -> None:
        self.open.append(asks)
        self.on_gpu.append(self.on_gpu[-1] if on_gpu is None else on_gpu)
        self._note_change()

    def pop(self) -> None:
        if len(self.open) > 1:  # The scope may have begun before anything followed it.
            self.open.pop()
            self.on_gpu.pop()
            self._note_change()

    def _note_change(self) -> None:
        if self.open[-1] != len(self.changes) % 2:
            self.changes.append(torch._C._autograd._get_sequence_nr())
        if len(self.changes) > 2 * _MAX_CHANGES:
            del self.changes[:_MAX_CHANGES]


_SCOPES = _Scopes()


def asks_for_half(is_backward: bool) -> bool:
    """Reports whether the current call is within an enabled autocast, or computes the gradient of such a call."""
    if not is_backward:
        return _SCOPES.open[-1]
    changes = _SCOPES.changes
    node = torch._C._current_autograd_node() if changes else None
    return node is not None and bisect.bisect_right(changes, node._sequence_nr()) % 2 == 1


@contextmanager
def asking_for_half(asks: bool = True) -> Iterator[None]:
    """Has the effect that autocast has on the mesh."""
    _SCOPES.push(asks)
    try:
        yield
    finally:
        _SCOPES.pop()


@contextmanager
def following_autocast() -> Iterator[None]:
    """Follows the contexts of autocast, beginning with one that is open already. Their device does not matter."""
    is_open = _SCOPES.open[-1] or torch.is_autocast_enabled("cpu") or torch.is_autocast_enabled("cuda")
    with _PATCH.applied(), asking_for_half(is_open):
        yield


def is_within_gpu_autocast() -> bool:
    """Reports whether PyTorch would say so on a machine with a GPU."""
    return _SCOPES.on_gpu[-1]


def _create(
    create: Callable[..., None],
    context: Any,
    /,
    device_type: str,
    dtype: Any = None,
    enabled: bool = True,
    cache_enabled: bool | None = None,
    asks: bool | None = None,
) -> None:
    """Notes what a context asks for. That of a GPU stays off, so that PyTorch does not warn of a missing one."""
    create(context, device_type, dtype, enabled and device_type == "cpu", cache_enabled)
    if asks is None:
        asks = bool(enabled) and dtype is not torch.float32
    context._asks_for_half = asks
    context._on_gpu = bool(enabled) if device_type == "cuda" else None


def _enter(enter: Callable[[Any], Any], context: Any) -> Any:
    _SCOPES.push(getattr(context, "_asks_for_half", context._enabled), getattr(context, "_on_gpu", None))
    return enter(context)


def _leave(leave: Callable[..., Any], /, *args: Any) -> Any:
    _SCOPES.pop()
    return leave(*args)


def _recomputation_settings(settings: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Makes activation checkpointing repeat a forward pass with the precision that it has had."""
    return tuple(of_device and of_device | {"asks": _SCOPES.open[-1]} for of_device in settings(*args, **kwargs))


def _patch(undo: ExitStack) -> None:
    wrap(torch.autocast, "__init__", _create, undo)
    wrap(torch.autocast, "__enter__", _enter, undo)
    wrap(torch.autocast, "__exit__", _leave, undo)
    wrap(torch.utils.checkpoint, "_get_autocast_kwargs", _recomputation_settings, undo)


_PATCH = SharedPatch(_patch)
