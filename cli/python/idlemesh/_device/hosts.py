"""Gives ordinary tensors to the parts of PyTorch that cannot work with the device's: exporters and loaders' workers."""

import importlib
import os
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import torch

from .._base.source import PACKAGE, within_script
from .tensor import WrapperTensor

_EXPORTERS = {
    "torch.jit": ("trace", "trace_module"),
    "torch.jit._recursive": ("create_script_module",),  # A wrapper of script itself would hide its caller's names.
    "torch.onnx": ("export",),
    "torch.ao.quantization": ("convert", "quantize_dynamic"),
    "torch.quantization": ("convert", "quantize_dynamic"),
}

_TORCH = os.path.dirname(torch.__file__)
_TRACING = (
    *(os.path.join(PACKAGE, stage, "") for stage in ("_training", "_inference")),
    *(os.path.join(_TORCH, *name.split(".")[1:], "") for name in _EXPORTERS),
)
_MAX_DEPTH = 6  # The search for tensors goes this deep into a dataset.
_MAX_ITEMS = 1000  # A longer list is searched only if its first item has a wrapper.


def exporters() -> Iterator[tuple[Any, str]]:
    """Yields the functions that read a model's memory from C++, with their modules. Newer versions lack some."""
    for path, names in _EXPORTERS.items():
        with suppress(ImportError):
            module = importlib.import_module(path)
            yield from ((module, name) for name in names if hasattr(module, name))


def is_tracing() -> bool:
    """Reports whether the caller is within an exporter, or within a function such as map that traces a model itself."""
    return any(frame.f_code.co_filename.startswith(_TRACING) for frame in within_script())


def wrappers_in(x: Any, depth: int = _MAX_DEPTH) -> Iterator[WrapperTensor]:
    """Yields the tensors on the mesh or on the GPU that a dataset holds."""
    if isinstance(x, WrapperTensor):
        yield x
        return
    if isinstance(x, torch.utils.data.Dataset):
        x = getattr(x, "__dict__", {})
    if isinstance(x, dict):
        x = list(x.values())
    if not depth or not isinstance(x, (list, tuple)):
        return
    if len(x) <= _MAX_ITEMS or any(True for _ in wrappers_in(x[0], depth - 1)):
        for item in x:
            yield from wrappers_in(item, depth - 1)
