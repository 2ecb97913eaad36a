"""Finds out which tensors were made on the memory of an array, since PyTorch does not tell.

Such a tensor must go on sharing that memory for as long as the script can reach the array.
"""

import array
import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import numpy as np
import torch
import torch.utils.dlpack
from numpy.lib.array_utils import byte_bounds

from .._base.patching import assign, wrap
from .._base.source import callers
from .._base.tree import Array
from .memory import note_array, note_source

_TYPES = ("Bool", "Byte", "Char", "Short", "Int", "Long", "Half", "Float", "Double")
_BUFFERS = (bytearray, array.array, memoryview)


def noting_source(tensor: Any, *arguments: Any) -> Any:
    """Returns the result of a constructor, after noting the array among its arguments whose memory it has taken."""
    source = next((x for x in arguments if isinstance(x, np.ndarray)), None)
    if source is not None:
        with torch._C.DisableTorchFunction():
            if _has_foreign_memory(tensor):
                note_source(tensor, source)
    return tensor


def note_sources(undo: ExitStack) -> None:
    """Patches the constructors that can share an array's memory, and that no TorchFunctionMode sees."""
    for module, name in ((torch, "from_numpy"), (torch, "from_dlpack"), (torch.utils.dlpack, "from_dlpack")):
        wrap(module, name, _create, undo)
    wrap(torch, "frombuffer", _from_buffer, undo)
    assign(torch.Tensor, "__init__", _initialize, undo)
    for name in _TYPES:
        original = getattr(torch, f"{name}Tensor")
        assign(torch, f"{name}Tensor", _TensorType(f"{name}Tensor", (), {"__module__": "torch", "_of": original}), undo)


def note_existing() -> None:
    """Searches all objects for arrays that share the memory of a tensor, which was made before the patches."""
    objects = gc.get_objects()
    with torch._C.DisableTorchFunction():
        tensors = [x for x in objects if _has_foreign_memory(x)]
        if not tensors:
            return
        frames = (frame for top in sys._current_frames().values() for frame in callers(top))
        # This frame would be its own variable. That cycle would hold every storage, and so keep models on the host.
        variables = [x for frame in frames if frame.f_globals is not globals() for x in frame.f_locals.values()]
        arrays = list(_arrays_among([*gc.get_referents(*objects), *variables]))
        starts, ends = np.array([byte_bounds(x) for x in arrays], np.uint64).reshape(-1, 2).T
        for tensor in tensors:
            storage = tensor.untyped_storage()
            for i in np.flatnonzero((starts < storage.data_ptr() + storage.nbytes()) & (storage.data_ptr() < ends)):
                note_array(tensor, arrays[i])


def _arrays_among(objects: list[Any]) -> Iterator[Array]:
    """Yields each array once, also from the tuples that the garbage collector does not list."""
    while objects:
        yield from {id(x): x for x in objects if issubclass(type(x), np.ndarray)}.values()
        objects = gc.get_referents(*(x for x in objects if type(x) is tuple and not gc.is_tracked(x)))


def _has_foreign_memory(x: Any) -> bool:
    """Reports whether x is an ordinary tensor whose storage cannot be resized, unlike that of a copy."""
    if type(x) is not torch.Tensor and type(x) is not torch.nn.Parameter:
        return False
    return x.is_cpu and torch._C._has_storage(x) and not x.untyped_storage().resizable()


def _create(create: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    return noting_source(create(*args, **kwargs), *args, *kwargs.values())


def _from_buffer(create: Callable[..., Any], /, buffer: Any, **options: Any) -> Any:
    """Puts an array between a tensor and a buffer, because a weak reference cannot lead to a bytearray."""
    return _create(create, np.frombuffer(buffer, np.uint8) if isinstance(buffer, _BUFFERS) else buffer, **options)


def _initialize(tensor: torch.Tensor, /, *args: Any, **kwargs: Any) -> None:
    """Stands for Tensor.__init__, which PyTorch does not define."""
    noting_source(tensor, *args)
    following: Any = super(torch.Tensor, type(tensor)).__init__
    if following is not object.__init__:
        following(tensor, *args, **kwargs)


class _TensorType(type):
    """The metaclass of the stand-ins for classes such as torch.FloatTensor, which cannot be patched."""

    _of: Any

    def __call__(cls, *args: Any, **kwargs: Any) -> Any:
        return _create(cls._of, *args, **kwargs)

    def __instancecheck__(cls, x: Any) -> bool:
        return isinstance(x, cls._of)

    def __getattr__(cls, name: str) -> Any:
        return getattr(cls._of, name)

    def __eq__(cls, other: object) -> bool:
        return other is cls or other is cls._of

    def __hash__(cls) -> int:
        return hash(cls._of)
