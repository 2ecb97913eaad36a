"""Keeps a script and its libraries from the driver of a local GPU, although they see a CUDA device."""

import inspect
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Any, NoReturn

import torch
import torch.utils._triton

from .._base.errors import Unsupported
from .._base.patching import assign, overriding, wrap

_MODULES = ("cuda", "cuda.memory", "cuda.random", "cuda.graphs", "accelerator", "accelerator.memory")
# These public names need no driver, or local_gpu.py changes their classes.
_KEPT = (
    *("CUDAGraph", "Event", "Stream", "StreamContext", "device", "device_index", "device_of"),
    *("DeferredCudaCallError", "OutOfMemoryError", "cudaStatus", "get_gencode_flags", "is_initialized"),
)
# These bindings only read or change settings of PyTorch itself.
_SETTINGS = ("BadFork", "CompiledVersion", "ArchFlags", "benchmark_limit", "getAccelerator", "AllocatorSettings")
_IGNORED_BINDINGS = ("_cuda_clearCublasWorkspaces", "_cuda_emptyCache", "_host_emptyCache")
_NVTX = ("mark", "range_end", "range_pop", "range_push", "range_start")


class NeedsLocalGpu(Unsupported, RuntimeError):
    """Is a RuntimeError too, because libraries that probe for a feature of CUDA catch that."""


def refusing(feature: str) -> Callable[..., NoReturn]:
    def refuse(*_: Any, **__: Any) -> NoReturn:
        raise NeedsLocalGpu(f"{feature} needs a local GPU, and Idlemesh's is on the mesh; use PyTorch's operators only")

    return refuse


def replace_public(functions: Mapping[str, Callable[..., Any]], undo: ExitStack) -> None:
    """Replaces functions of torch.cuda and torch.accelerator by name, and refuses their other public ones.

    A function that a later PyTorch adds is therefore refused too.
    """
    public = {*torch.cuda.__all__, *torch.accelerator.__all__} - {*_KEPT}
    for module in filter(None, (sys.modules.get(f"torch.{name}") for name in _MODULES)):
        for name, member in list(vars(module).items()):
            refuse = refusing(f"{module.__name__}.{name}")
            if name in functions:
                assign(module, name, functions[name], undo)
            elif name in public and inspect.isfunction(member):
                assign(module, name, refuse, undo)
            elif name in public and isinstance(member, type) and not name.endswith("Tensor"):
                # Libraries derive from these classes. Python cannot give a class object's __new__ back.
                constructor = "__new__" if any("__new__" in vars(x) for x in member.__mro__[:-1]) else "__init__"
                assign(member, constructor, staticmethod(refuse), undo)


def block_driver(undo: ExitStack) -> None:
    """Refuses the private ways to the driver, and turns off the parts of PyTorch that would take them."""
    assign(torch.cuda, "_lazy_init", refusing("this use of CUDA"), undo)  # PyTorch's C++ calls it too.
    for name, member in list(vars(torch._C).items()):
        is_binding = name.startswith(("_cuda_", "_accelerator_")) and inspect.isbuiltin(member)
        if name in _IGNORED_BINDINGS:
            assign(torch._C, name, _ignore, undo)
        elif is_binding and not name.endswith(_SETTINGS):
            assign(torch._C, name, refusing(f"torch._C.{name}"), undo)
    for name in _NVTX:
        assign(torch.cuda.nvtx, name, _ignore, undo)
    for name in ("start", "stop"):
        assign(torch.cuda.profiler, name, _ignore, undo)
    for name in ("_record_memory_history", "_set_allocator_settings"):
        assign(torch.cuda.memory, name, _ignore, undo)
    wrap(torch.autograd.profiler.profile, "__init__", overriding(use_device=None), undo)
    assign(torch.cuda.nccl, "is_available", _is_absent, undo)
    # Other modules have imported has_triton by its name, so only the function that it calls can be replaced.
    assign(torch.utils._triton, "has_triton_package", _is_absent, undo)
    torch.utils._triton.has_triton.cache_clear()
    undo.callback(torch.utils._triton.has_triton.cache_clear)


def _ignore(*_: Any, **__: Any) -> None:
    pass


def _is_absent(*_: Any, **__: Any) -> bool:
    return False
