"""Lets code that was written for a local GPU run with the mesh in that GPU's place.

All Python in the process sees one CUDA device, whether the machine has one or not. The functions here answer for it,
and local_driver.py refuses all others.
"""

import functools
from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from types import SimpleNamespace
from typing import Any, NoReturn

import torch
import torch._dynamo  # It inspects the real functions when it is imported, which every optimizer causes.
import torch.utils.checkpoint
from torch.nn.attention import flex_attention
from torch.nn.parallel._functions import Scatter

from .._base.errors import Unsupported
from .._base.patching import assign, overriding, wrap
from .._device import hosts
from .._device.generators import GPU_GENERATOR, GpuGenerator
from .._device.names import CUDA, GPU, named
from .._device.session import Session
from .._device.tensor import device_of, on_host
from .library_devices import forget_devices
from .local_driver import block_driver, replace_public
from .memory_counters import MemoryCounters
from .scaler import patch_scaler
from .streams import Event, Stream

# No provider is chosen before the first step, so these describe a typical one.
_PROPERTIES = SimpleNamespace(
    name="Idlemesh",
    total_memory=24 << 30,
    major=8,
    minor=9,
    multi_processor_count=128,
    max_threads_per_multi_processor=1536,
    warp_size=32,
    is_integrated=0,
    is_multi_gpu_board=0,
    max_threads_per_block=1024,
    regs_per_multiprocessor=64 << 10,
    shared_memory_per_block=48 << 10,
    shared_memory_per_block_optin=99 << 10,
    shared_memory_per_multiprocessor=100 << 10,
    L2_cache_size=72 << 20,
    gcnArchName="Idlemesh",
    uuid="00000000-0000-0000-0000-000000000000",
    # Zero stands for an unknown speed, so that no library tunes its algorithms for a local GPU.
    **dict.fromkeys(("clock_rate", "memory_bus_width", "memory_clock_rate"), 0),
    **dict.fromkeys(("pci_bus_id", "pci_device_id", "pci_domain_id"), 0),
)

_COMMANDS = (
    *("caching_allocator_enable", "empty_cache", "empty_host_cache", "init", "ipc_collect"),
    *("reset_accumulated_host_memory_stats", "reset_accumulated_memory_stats", "reset_peak_host_memory_stats"),
    *("set_per_process_memory_fraction", "set_stream", "set_sync_debug_mode"),
)
_ZEROS = ("current_device", "current_device_idx", "current_device_index", "get_sync_debug_mode", "utilization")
_TYPES = ("BFloat16", "Bool", "Byte", "Char", "Double", "Float", "Half", "Int", "Long", "Short")
_GPU_STATE = "_gpu_state"  # The release 8da145ad has saved the GPU's random state in this attribute of the CPU's.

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


def emulate(session: Session, undo: ExitStack) -> None:
    """Changes PyTorch until undo is closed."""
    synchronize = session.synchronize
    forget_devices()
    undo.callback(forget_devices)
    block_driver(undo)
    replace_public(_functions(synchronize) | MemoryCounters(session, _PROPERTIES.total_memory).functions(), undo)
    assign(torch.accelerator, "get_device_capability", _accelerator_capability, undo)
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
    for selector in (torch.cuda.device, torch.accelerator.device_index):
        assign(selector, "__init__", lambda _, device: _select(device), undo)
    assign(torch.cuda.StreamContext, "__init__", _returning(None), undo)
    for context in (torch.cuda.device, torch.accelerator.device_index, torch.cuda.StreamContext):
        assign(context, "__enter__", _returning(None), undo)
        assign(context, "__exit__", _returning(None), undo)
    assign(torch, "Event", _stand_in(torch.Event, event), undo)
    assign(torch, "Stream", _stand_in(torch.Stream, stream), undo)
    assign(torch.Tensor, "record_stream", _returning(None), undo)

    assign(torch, "Generator", _stand_in(_Generator, _generator), undo)
    assign(torch.cuda, "default_generators", (GPU_GENERATOR,), undo)
    for module in (torch, torch.random):
        wrap(module, "set_rng_state", _set_both_states, undo)
    # Activation checkpointing then repeats the GPU's numbers, also for a function whose arguments are on the CPU.
    assign(torch.cuda, "_initialized", True, undo)
    assign(torch.utils.checkpoint.DefaultDeviceType, "_default_device_type", "cuda", undo)
    assign(torch.utils.checkpoint, "get_device_states", lambda *_: ([0], [GPU_GENERATOR.get_state()]), undo)

    assign(torch, "compile", _compile, undo)
    wrap(torch, "cond", _cond, undo)
    assign(flex_attention, "_validate_device", _refuse_flex_attention, undo)
    # The mesh has its own kernel for attention, and the client must have one whichever the script chooses.
    assign(torch._C, "_set_sdp_use_math", _returning(None), undo)
    assign(Scatter, "apply", staticmethod(_scatter), undo)
    patch_scaler(undo)
    wrap(torch.utils.data.DataLoader, "__init__", overriding(pin_memory=False), undo)


def _functions(synchronize: Callable[[], None]) -> dict[str, Callable[..., Any]]:
    """Returns the replacements for the functions of torch.cuda and torch.accelerator."""
    return {
        **{name: _returning(None) for name in _COMMANDS},
        **{name: _returning(0) for name in _ZEROS},
        **{name: _returning(True) for name in ("is_available", "is_bf16_supported", "is_tf32_supported")},
        "device_count": _returning(1),
        "current_accelerator": _returning(torch.device(CUDA.type)),
        "get_device_name": _of_device(_PROPERTIES.name),
        "get_device_capability": _of_device((_PROPERTIES.major, _PROPERTIES.minor)),
        "get_device_properties": _of_device(_PROPERTIES),
        "get_arch_list": lambda: [f"sm_{_PROPERTIES.major}{_PROPERTIES.minor}"],
        "get_allocator_backend": _returning("native"),
        "get_per_process_memory_fraction": _of_device(1.0),
        "can_device_access_peer": _returning(False),
        "set_device_idx": _select,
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


def _of_device(result: Any) -> Callable[..., Any]:
    def answer(device: Any = None) -> Any:
        _select(device)
        return result

    return answer


def _accelerator_capability(device: Any = None, /) -> dict[str, Any]:
    _select(device)
    return {"supported_dtypes": {getattr(torch, f"{name}Tensor").dtype for name in _TYPES}}


def _generator(device: Any = "cpu") -> torch.Generator:
    return GpuGenerator() if named(device) is GPU else _Generator()


def _seed_gpu(seed: int) -> None:
    GPU_GENERATOR.manual_seed(int(seed))


def _set_rng_state(new_state: torch.Tensor | None, device: Any = None) -> None:
    """Sets the GPU's generator. It ignores a state that a real GPU has saved."""
    if new_state is not None and new_state.shape == GPU_GENERATOR.get_state().shape:
        GPU_GENERATOR.set_state(on_host(new_state))


def _set_both_states(set_state: Callable[[torch.Tensor], None], new_state: torch.Tensor) -> None:
    set_state(on_host(new_state))
    _set_rng_state(getattr(new_state, _GPU_STATE, None))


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


def _scatter(targets: list[Any], _sizes: Any, _dim: int, tensor: torch.Tensor) -> tuple[torch.Tensor, ...]:
    """Gives an input of DataParallel to the only GPU."""
    return tuple(tensor.cuda(target) for target in targets)


def _cond(original: Any, /, pred: Any, true_fn: Any, false_fn: Any, operands: Any = ()) -> Any:
    """Waits for the condition and takes one branch, unless an exporter needs both."""
    if hosts.is_tracing() or torch.compiler.is_exporting():
        return original(pred, true_fn, false_fn, operands)
    return (true_fn if pred else false_fn)(*operands)


def _refuse_flex_attention(*_: Any) -> NoReturn:
    raise Unsupported("Idlemesh cannot run flex attention; give its mask to scaled_dot_product_attention instead")


def _refuse_graph(*_: Any, **__: Any) -> NoReturn:
    raise Unsupported("Idlemesh cannot capture a CUDA graph; run the step itself, which the mesh compiles once")
