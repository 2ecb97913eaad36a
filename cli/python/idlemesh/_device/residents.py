"""Keeps large staged tensors on the mesh, and decides which calls on staged tensors are worth sending there."""

import math
from collections.abc import Callable, Sequence
from typing import Any
from weakref import WeakKeyDictionary

import torch

from .._ops.aten import aten
from .memory import have_same_bytes
from .tensor import DeviceTensor

MIN_MESH_WORK = 1 << 28
"""A product with this many multiply-adds takes a CPU about as long as a round trip, so it runs on the mesh."""

_MIN_BYTES = 256 << 10  # A smaller tensor travels with each graph that reads it.

_Work = Callable[..., int]


def _product(left: torch.Tensor, right: torch.Tensor, *_: Any) -> int:
    return left.numel() * right.shape[-1]


def _convolution(x: torch.Tensor, weight: torch.Tensor, _bias: Any, stride: Sequence[int], *options: Any) -> int:
    is_transposed = options[2]
    return x.numel() // max(x.shape[1], 1) * weight.numel() // (1 if is_transposed else math.prod(stride))


def _distances(left: torch.Tensor, right: torch.Tensor, *_: Any) -> int:
    return left.numel() * right.shape[-2]


_WORK: dict[int, _Work] = {
    **dict.fromkeys(map(id, (aten.mm.default, aten.bmm.default)), _product),
    **dict.fromkeys(map(id, (aten.addmm.default, aten.baddbmm.default)), lambda _, *args: _product(*args)),
    **dict.fromkeys(map(id, (aten._euclidean_dist.default, aten._cdist_forward.default)), _distances),
    id(aten.convolution.default): _convolution,
}


def multiply_adds(op: Any, args: Sequence[Any]) -> int:
    """Estimates the work of a matrix product or a convolution. It returns 0 for any other call."""
    work = _WORK.get(id(op))
    return 0 if work is None else work(*args)


class Residents:
    """The mesh's copies of staged tensors. Each lives as long as the tensor's memory, as it would on a GPU."""

    def __init__(self, move: Callable[[torch.Tensor], DeviceTensor]) -> None:
        self._move = move
        self._copies = WeakKeyDictionary[torch.UntypedStorage, DeviceTensor | None]()

    def clear(self) -> None:
        self._copies.clear()

    def admit(self, elements: torch.Tensor) -> None:
        """Notes that some elements belong to a staged tensor. The CPU's tensors take no memory on the mesh."""
        if elements.nbytes >= _MIN_BYTES:
            self._copies.setdefault(elements.untyped_storage(), None)

    def copy_of(self, elements: torch.Tensor) -> tuple[DeviceTensor, list[int], list[int]] | None:
        """Returns the copy of a tensor's memory, with the shape and the permutation that turn it into the tensor.

        It returns None for a tensor that is not admitted, or that is only a part of its memory, such as a batch.
        """
        storage = elements.untyped_storage()
        if elements.nbytes != storage.nbytes() or storage not in self._copies:
            return None
        order = sorted(range(elements.dim()), key=elements.stride().__getitem__, reverse=True)
        stored = elements.permute(order)
        if not stored.is_contiguous():
            return None
        copy = self._copies[storage]
        mirror = copy._value.buffer.mirror if type(copy) is DeviceTensor else None
        if copy is None or mirror is None or not have_same_bytes(mirror.view(-1), stored.view(-1)):
            copy = self._copies[storage] = self._move(stored.clone(memory_format=torch.contiguous_format))
        return copy, list(stored.shape), [order.index(axis) for axis in range(len(order))]
