"""Lets code that was written for a local GPU run with the mesh in that GPU's place.

The user's own files see one CUDA device. Libraries see none, even on a machine that has one, so that they load no
driver. To them, the GPU's tensors are on a second CPU; see _device/names.py.
"""

import functools
import itertools
import sys
from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from types import SimpleNamespace
from typing import Any, NoReturn

import torch
import torch._dynamo  # It inspects the real functions when it is imported, which every optimizer causes.

from .._base.errors import Unsupported
from .._base.patching import assign, overriding, wrap
from .._base.source import is_users
from .._device.generators import GPU_GENERATOR, GpuGenerator
from .._device.names import GPU, named
from .._device.tensor import device_of, on_host
from .scaler import patch_scaler
from .streams import Event, Stream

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
    "set_per_process_memory_fraction",
    "set_stream",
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
_STATISTICS = (
    *("active", "active_bytes", "allocated_bytes", "allocation", "inactive_split", "inactive_split_bytes"),
    *("requested_bytes", "reserved_bytes", "segment"),
)
_METRICS = ("allocated", "current", "freed", "peak")
_EVENT_COUNTS = ("num_alloc_retries", "num_device_alloc", "num_device_free", "num_ooms", "num_sync_all_streams")
_GPU_STATE = "_gpu_state"

_Generator = torch.Generator


def _stand_in(original: type, create: Callable[..., Any]) -> type:
    """Returns a replacement for a class that is written in C, and so has no constructor to patch."""

    class StandIn(type(original)):  # type: ignore[misc]
        def __call__(cls, *args: Any, **kwargs: Any) -> Any:
            return create(*args, **kwargs) if cls is replacement else super().__call__(*args, **kwargs)

        def __instancecheck__(cls, x: Any) -> bool:
            return isinstance(x, original) if cls is replacement else super().__instancecheck__(x)

    replacement: type = StandIn(original.__name__, (original,), {"__module__": "torch"})
    return replacement


class _TensorType(type):
    """The metaclass of classes such as torch.cuda.FloatTensor."""

    on_cpu: Any

    def __call__(cls, *args: Any, **kwargs: Any) -> Any:
        kwargs.pop("device", None)
        return cls.on_cpu(*map(on_host, args), **kwargs).cuda()

    def __instancecheck__(cls, x: Any) -> bool:
        return isinstance(x, cls.on_cpu) and device_of(x) is GPU


def _tensor_type(name: str) -> type:
    on_cpu = getattr(torch, name)
    return _TensorType(name, (), {"__module__": "torch.cuda", "on_cpu": on_cpu, "dtype": on_cpu.dtype, "is_cuda": True})


def emulate(synchronize: Callable[[], None], undo: ExitStack) -> None:
    """Changes PyTorch until undo is closed. synchronize returns when the device has run all that is queued."""
    for module in (torch.cuda, torch.cuda.random, torch.accelerator):
        for name, function in _functions(synchronize).items():
            if hasattr(module, name):
                assign(module, name, function, undo)
    assign(torch.backends.mps, "is_available", _returning(False), undo)
    for name in _TYPES:
        assign(torch.cuda, f"{name}Tensor", _tensor_type(f"{name}Tensor"), undo)
    wrap(torch, "set_default_tensor_type", _set_default_type, undo)

    def event(_: Any = None, enable_timing: bool = False, *__: Any, **___: Any) -> Event:
        return Event(synchronize, enable_timing)

    stream = _creating(functools.partial(Stream, synchronize))
    # Libraries derive from these classes, so the classes stay, and only their instances are replaced.
    assign(torch.cuda.Event, "__new__", staticmethod(event), undo)
    assign(torch.cuda.Stream, "__new__", staticmethod(stream), undo)
    assign(torch.cuda.CUDAGraph, "__new__", staticmethod(_refuse_graph), undo)
    assign(torch.cuda.device, "__init__", lambda _, device: _select(device), undo)
    for name in ("__enter__", "__exit__"):
        assign(torch.cuda.device, name, _returning(None), undo)
    assign(torch, "Event", _stand_in(torch.Event, event), undo)
    assign(torch, "Stream", _stand_in(torch.Stream, stream), undo)
    assign(torch.Tensor, "record_stream", _returning(None), undo)

    assign(torch, "Generator", _stand_in(_Generator, _generator), undo)
    assign(torch.cuda, "default_generators", (GPU_GENERATOR,), undo)
    for module in (torch, torch.random):
        wrap(module, "get_rng_state", _get_both_states, undo)
        wrap(module, "set_rng_state", _set_both_states, undo)

    assign(torch, "compile", _compile, undo)
    patch_scaler(undo)
    wrap(torch.utils.data.DataLoader, "__init__", overriding(pin_memory=False), undo)


def _functions(synchronize: Callable[[], None]) -> dict[str, Callable[..., Any]]:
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
        "get_memory_info": _returning((_MEMORY, _MEMORY)),
        "memory_stats": _creating(_memory_statistics),
        "memory_summary": _returning("The tensors are on the mesh."),
        "set_device": _select,
        "set_device_index": _select,
        "synchronize": _creating(synchronize),
        "current_stream": _returning(Stream(synchronize)),
        "default_stream": _returning(Stream(synchronize)),
        "make_graphed_callables": lambda callables, *_, **__: callables,
        "stream": _creating(nullcontext),
        "is_current_stream_capturing": _returning(False),
        "manual_seed": _seed_gpu,
        "manual_seed_all": _seed_gpu,
        "seed": GPU_GENERATOR.seed,
        "seed_all": GPU_GENERATOR.seed,
        "initial_seed": GPU_GENERATOR.initial_seed,
        "get_rng_state": lambda *_, **__: GPU_GENERATOR.get_state(),
        "get_rng_state_all": lambda: [GPU_GENERATOR.get_state()],
        "set_rng_state": _set_rng_state,
        "set_rng_state_all": lambda new_states: _set_rng_state(next(iter(new_states), None)),
    }


def _returning(result: Any) -> Callable[..., Any]:
    return lambda *_, **__: result


def _creating(kind: Callable[[], Any]) -> Callable[..., Any]:
    return lambda *_, **__: kind()


def _by_caller(users: Any, libraries: Any) -> Callable[..., Any]:
    return lambda *_, **__: users if is_users(sys._getframe(1).f_code.co_filename) else libraries


def _generator(device: Any = "cpu") -> torch.Generator:
    return GpuGenerator() if named(device) is GPU else _Generator()


def _seed_gpu(seed: int) -> None:
    GPU_GENERATOR.manual_seed(int(seed))


def _set_rng_state(new_state: torch.Tensor | None, device: Any = None) -> None:
    """Sets the GPU's generator. It ignores a state that a real GPU has saved."""
    if new_state is not None and new_state.shape == GPU_GENERATOR.get_state().shape:
        GPU_GENERATOR.set_state(on_host(new_state))


def _get_both_states(get: Callable[[], torch.Tensor]) -> torch.Tensor:
    """Attaches the GPU's state to the CPU's for a library, which sees no GPU whose state it could save itself."""
    state = get()
    wrapped = 2  # The caller is beyond this function and the one that wrap has made.
    if not is_users(sys._getframe(wrapped).f_code.co_filename):
        vars(state)[_GPU_STATE] = GPU_GENERATOR.get_state()
    return state


def _set_both_states(set_state: Callable[[torch.Tensor], None], new_state: torch.Tensor) -> None:
    set_state(on_host(new_state))
    _set_rng_state(getattr(new_state, _GPU_STATE, None))


def _memory_statistics() -> dict[str, int]:
    by_pool = map(".".join, itertools.product(_STATISTICS, ("all", "large_pool", "small_pool"), _METRICS))
    oversize = map(".".join, itertools.product(("oversize_allocations", "oversize_segments"), _METRICS))
    return dict.fromkeys(sorted([*by_pool, *oversize, *_EVENT_COUNTS]), 0)


def _set_default_type(set_type: Callable[[Any], None], t: Any) -> None:
    name = t if isinstance(t, str) else f"{t.__module__}.{t.__name__}"
    set_type(name.replace(".cuda.", "."))
    torch.set_default_device(GPU if ".cuda." in name else None)


def _select(device: Any = None, *_: Any) -> None:
    """Refuses a GPU that the process lacks. A negative index selects nothing, as in PyTorch."""
    if type(device) is not int or device >= 0:
        named(device)


def _compile(model: Any = None, **options: Any) -> Any:
    """Compiles nothing, but gives a module PyTorch's wrapper, whose _orig_mod is in the keys of a GPU's checkpoints."""
    if model is None:
        return functools.partial(_compile, **options)
    is_wrapped = isinstance(model, torch._dynamo.OptimizedModule)  # A second wrapper would be a mere function.
    if isinstance(model, torch.nn.Module) and not is_wrapped and not options.get("disable"):
        return torch.compiler.disable(model)
    return model


def _refuse_graph(*_: Any, **__: Any) -> NoReturn:
    raise Unsupported("Idlemesh cannot capture a CUDA graph; run the step itself, which the mesh compiles once")
