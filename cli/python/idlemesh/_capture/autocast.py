"""Follows which calls a program has asked to compute in 16 bits.

PyTorch's own autocast never converts a tensor on the mesh. Instead, the runner rounds the operands of those calls'
matrix products, and autocast_rules.py raises the precision of others. A gradient has the precision of its forward
call, which is found by the sequence number of its node.
"""

import bisect
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from weakref import WeakKeyDictionary

import torch
import torch.utils.checkpoint

from .._base.patching import SharedPatch, wrap

_MAX_CHANGES = 100_000  # The gradients of forward calls from before so many changes compute in float32.

AUTOCAST_MODULES = WeakKeyDictionary[torch.nn.Module, torch.dtype]()
"""The modules that a trainer would have wrapped in autocast, with its type."""

_States = dict[str, tuple[bool, torch.dtype]]
"""Whether PyTorch's autocast is enabled and its type, for some types of devices."""


class _Scopes(threading.local):
    def __init__(self) -> None:
        self.open = [False]
        # From each of these sequence numbers on, autograd's nodes alternately have and lack 16 bits.
        self.changes: list[int] = []
        # Each open context has the states to restore. It cannot hold them itself, since threads share a decorator.
        self.contexts: list[tuple[Any, ExitStack]] = []

    def push(self, asks: bool) -> None:
        self.open.append(asks)
        self._note_change()

    def pop(self) -> None:
        if len(self.open) > 1:  # The scope may have begun before anything followed it.
            self.open.pop()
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
def autocast_state(device_type: str, enabled: bool, dtype: torch.dtype) -> Iterator[None]:
    """Sets the state of PyTorch's autocast for a type of device, which this machine need not have."""
    before = _state_of(device_type)
    _set_state(device_type, enabled, dtype)
    try:
        yield
    finally:
        _set_state(device_type, *before)


def _state_of(device_type: str) -> tuple[bool, torch.dtype]:
    return torch.is_autocast_enabled(device_type), torch.get_autocast_dtype(device_type)


def _set_state(device_type: str, enabled: bool, dtype: torch.dtype) -> None:
    torch.set_autocast_enabled(device_type, enabled)
    torch.set_autocast_dtype(device_type, dtype)


def half_type(precision: object) -> torch.dtype:
    """Returns the type of a trainer's 16-bit precision, such as "fp16" or "bf16-mixed"."""
    return torch.bfloat16 if "bf16" in str(precision) else torch.float16


@contextmanager
def asking_for_half(dtype: torch.dtype, asks: bool = True) -> Iterator[None]:
    """Has the effect that the GPU's autocast has on the mesh."""
    with autocast_state("cuda", asks, dtype), autocast_state("cpu", asks, dtype), _scope(asks):
        yield


@contextmanager
def _scope(asks: bool) -> Iterator[None]:
    _SCOPES.push(asks)
    try:
        yield
    finally:
        _SCOPES.pop()


@contextmanager
def following_autocast() -> Iterator[None]:
    """Follows the contexts of autocast, beginning with one that is open already. Their device does not matter."""
    is_open = _SCOPES.open[-1] or torch.is_autocast_enabled("cpu") or torch.is_autocast_enabled("cuda")
    with _PATCH.applied(), _scope(is_open):
        yield


def _create(
    create: Callable[..., None],
    context: Any,
    /,
    device_type: str,
    dtype: Any = None,
    enabled: bool = True,
    cache_enabled: bool | None = None,
    repeats: tuple[bool, _States] | None = None,
) -> None:
    """Notes what a context asks for. That of a GPU is created disabled, so that PyTorch does not look for one."""
    create(context, device_type, dtype, enabled and device_type == "cpu", cache_enabled)
    states = {}
    if device_type == "cuda":  # A trace's tensors are on the CPU, and so are all tensors to PyTorch's kernels.
        context._enabled = bool(enabled)
        states["cpu"] = context._enabled, context.fast_dtype
    context._asks_for_half, context._states = repeats or (bool(enabled) and dtype is not torch.float32, states)


def _enter(enter: Callable[[Any], Any], context: Any) -> Any:
    _SCOPES.push(getattr(context, "_asks_for_half", context._enabled))
    result, undo = enter(context), ExitStack()
    for device_type, state in getattr(context, "_states", {}).items():
        undo.enter_context(autocast_state(device_type, *state))
    _SCOPES.contexts.append((context, undo))
    return result


def _leave(leave: Callable[..., Any], context: Any, /, *args: Any) -> Any:
    _SCOPES.pop()
    if _SCOPES.contexts and _SCOPES.contexts[-1][0] is context:
        _SCOPES.contexts.pop()[1].close()
    return leave(context, *args)


def _recomputation_settings(settings: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Makes activation checkpointing repeat a forward pass with the precision and the states that it has had.

    PyTorch would restore only the state for the type of the tensors' device, which to it is the CPU's.
    """
    states = {device_type: _state_of(device_type) for device_type in ("cpu", "cuda")}
    changes = {"enabled": False, "repeats": (_SCOPES.open[-1], states)}
    return tuple(of_device and of_device | changes for of_device in settings(*args, **kwargs))


def _cast_inputs(cast: Callable[..., Any], value: Any, device_type: str, dtype: torch.dtype) -> Any:
    """Lets custom_fwd also convert the tensors on the CPU, where a trace keeps all of them."""
    return cast(cast(value, device_type, dtype), "cpu", dtype)


def _patch(undo: ExitStack) -> None:
    wrap(torch.autocast, "__init__", _create, undo)
    wrap(torch.autocast, "__enter__", _enter, undo)
    wrap(torch.autocast, "__exit__", _leave, undo)
    wrap(torch.amp.autocast_mode, "_cast", _cast_inputs, undo)
    wrap(torch.utils.checkpoint, "_get_autocast_kwargs", _recomputation_settings, undo)


_PATCH = SharedPatch(_patch)
