"""Lets code that was written for a local GPU run with the mesh in that GPU's place.

The user's own files see one CUDA device. Libraries see none, even on a machine that has one, so that they choose the
CPU, which is the device that the mesh's tensors report. The session itself accepts "cuda" as a tensor's device.
"""

import functools
import inspect
import math
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from types import SimpleNamespace
from typing import Any

import torch
import torch._dynamo  # It inspects the real functions when it is imported, which every optimizer causes.
import torch.utils._device

from .._base.patching import assign, overriding, wrap
from .._base.source import is_users

# No provider is chosen before the first step, so these describe a typical one.
_NAME, _MEMORY, _CAPABILITY, _PROCESSORS = "Idlemesh", 24 << 30, (8, 9), 128

_COMMANDS = (
    "empty_cache",
    "init",
    "ipc_collect",
    "reset_accumulated_memory_stats",
    "reset_max_memory_allocated",
    "reset_max_memory_cached",
    "reset_peak_memory_stats",
    "set_device",
    "set_device_index",
    "set_per_process_memory_fraction",
    "set_stream",
    "synchronize",
)
_COUNTERS = (
    "current_device",
    "current_device_index",
    "max_memory_allocated",
    "max_memory_cached",
    "max_memory_reserved",
    "memory_allocated",
    "memory_cached",
    "memory_reserved",
    "utilization",
)
_TYPES = ("BFloat16", "Bool", "Byte", "Char", "Double", "Float", "Half", "Int", "Long", "Short")

_Generator = torch.Generator


class _Stream:
    """Stands for a CUDA stream. The mesh runs all operations in order, so nothing has to wait."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        pass

    def query(self) -> bool:
        return True

    def synchronize(self, *_: Any) -> None:
        pass

    wait_event = wait_stream = wait = synchronize


class _Event(_Stream):
    """Stands for a CUDA event, and reads the client's clock."""

    _time = 0.0

    def record(self, *_: Any) -> None:
        self._time = time.perf_counter()

    def elapsed_time(self, end: "_Event") -> float:
        return 1000 * (end._time - self._time)


class _GeneratorType(type(_Generator)):  # type: ignore[misc]
    def __call__(cls, device: Any = "cpu") -> torch.Generator:
        return _Generator()

    def __instancecheck__(cls, x: Any) -> bool:
        return isinstance(x, _Generator)


def emulate(undo: ExitStack) -> None:
    """Changes PyTorch until undo is closed."""
    for module in (torch.cuda, torch.accelerator):
        for name, function in _functions().items():
            if hasattr(module, name):
                assign(module, name, function, undo)
    assign(torch.backends.mps, "is_available", _returning(False), undo)
    for name in _TYPES:
        assign(torch.cuda, f"{name}Tensor", getattr(torch, f"{name}Tensor"), undo)

    # Libraries derive from these classes, so the classes stay, and only their instances are replaced.
    for kind, stand_in in ((torch.cuda.Event, _Event), (torch.cuda.Stream, _Stream)):
        assign(kind, "__new__", staticmethod(_creating(stand_in)), undo)
    for name in ("__init__", "__enter__", "__exit__"):
        assign(torch.cuda.device, name, _returning(None), undo)
    assign(torch, "Generator", _GeneratorType("Generator", (_Generator,), {"__module__": "torch"}), undo)

    assign(torch, "compile", _uncompiled, undo)
    wrap(torch.amp.GradScaler, "__init__", _without_scaling, undo)
    wrap(torch.amp.GradScaler, "step", _step_if_finite, undo)
    for storage_kind in (torch.UntypedStorage, torch.TypedStorage):
        assign(storage_kind, "cuda", lambda storage, *_, **__: storage, undo)
    wrap(torch.utils.data.DataLoader, "__init__", overriding(pin_memory=False), undo)
    wrap(torch.utils._device.DeviceContext, "__init__", _default_to_cpu, undo)
    wrap(torch.serialization, "default_restore_location", _restore_on_cpu, undo)


def _functions() -> dict[str, Callable[..., Any]]:
    """Returns the replacements for the functions of torch.cuda and torch.accelerator."""
    major, minor = _CAPABILITY
    properties = SimpleNamespace(
        name=_NAME, total_memory=_MEMORY, major=major, minor=minor, multi_processor_count=_PROCESSORS
    )
    return {
        **{name: _returning(None) for name in _COMMANDS},
        **{name: _returning(0) for name in _COUNTERS},
        "is_available": _by_caller(users=True, libraries=False),
        "device_count": _by_caller(users=1, libraries=0),
        "current_accelerator": _by_caller(users=torch.device("cuda"), libraries=None),
        "is_bf16_supported": _by_caller(users=True, libraries=False),
        "get_device_name": _returning(_NAME),
        "get_device_capability": _returning(_CAPABILITY),
        "get_device_properties": _returning(properties),
        "mem_get_info": _returning((_MEMORY, _MEMORY)),
        "memory_stats": _creating(dict),
        "memory_summary": _returning("The tensors are on the mesh."),
        "current_stream": _creating(_Stream),
        "default_stream": _creating(_Stream),
        "stream": _creating(nullcontext),
        # The device's random numbers follow from the CPU's generator.
        "get_rng_state": lambda *_, **__: torch.get_rng_state(),
        "get_rng_state_all": lambda: [torch.get_rng_state()],
        "set_rng_state": _set_rng_state,
        "set_rng_state_all": lambda new_states: _set_rng_state(next(iter(new_states), None)),
    }


def _returning(result: Any) -> Callable[..., Any]:
    return lambda *_, **__: result


def _creating(kind: Callable[[], Any]) -> Callable[..., Any]:
    return lambda *_, **__: kind()


def _by_caller(users: Any, libraries: Any) -> Callable[..., Any]:
    return lambda *_, **__: users if is_users(sys._getframe(1).f_code.co_filename) else libraries


def _set_rng_state(new_state: torch.Tensor | None, device: Any = None) -> None:
    """Sets the CPU's generator in place of CUDA's. It ignores a state that a real GPU has saved."""
    if new_state is not None and new_state.shape == torch.get_rng_state().shape:
        torch.set_rng_state(new_state)


def _without_scaling(initialize: Callable[..., None], scaler: Any, /, *args: Any, **kwargs: Any) -> None:
    scaler._skips_steps = inspect.signature(initialize).bind(scaler, *args, **kwargs).arguments.get("enabled", True)
    overriding(enabled=False)(initialize, scaler, *args, **kwargs)


def _step_if_finite(step: Callable[..., Any], scaler: Any, /, optimizer: Any, *args: Any, **kwargs: Any) -> Any:
    """Skips a step with an infinite or NaN gradient, as an enabled GradScaler does. That waits for the device."""
    gradients = [x.grad for group in optimizer.param_groups for x in group["params"] if x.grad is not None]
    if gradients and getattr(scaler, "_skips_steps", False):
        with torch.no_grad():
            if not math.isfinite(torch.stack([gradient.sum() for gradient in gradients]).sum().item()):
                return None
    return step(scaler, optimizer, *args, **kwargs)


def _uncompiled(model: Any = None, **options: Any) -> Any:
    return functools.partial(_uncompiled, **options) if model is None else model


def _on_cpu(device: Any) -> Any:
    return device if str(device) == "meta" else "cpu"


def _default_to_cpu(initialize: Callable[..., None], context: Any, device: Any) -> None:
    initialize(context, _on_cpu(device))


def _restore_on_cpu(restore: Callable[..., Any], storage: Any, location: str) -> Any:
    return restore(storage, _on_cpu(location))
