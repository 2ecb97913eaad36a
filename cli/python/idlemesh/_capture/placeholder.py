"""Tensors that have a shape but no elements, and the inference of their shapes."""

import math
from collections.abc import Hashable
from typing import Any, NamedTuple, NoReturn

import torch
from torch._subclasses.fake_tensor import FakeTensor, FakeTensorMode
from torch.utils._mode_utils import no_dispatch

from .._base.errors import Unsupported
from .._base.source import Location, describe, here
from .._ops.aten import DATA_DEPENDENT

_make: Any = torch.Tensor._make_wrapper_subclass


def refuse(message: str) -> NoReturn:
    """Raises Unsupported with the source line that is running."""
    raise Unsupported(message + describe(here()))


class Layout(NamedTuple):
    """Everything about a tensor but its elements."""

    shape: tuple[int, ...]
    stride: tuple[int, ...]
    offset: int
    dtype: torch.dtype

    @staticmethod
    def of(tensor: torch.Tensor) -> "Layout":
        if tensor.layout is not torch.strided or tensor.is_nested:
            refuse("the mesh has only dense tensors, but a sparse or nested one is used")
        return Layout(tuple(tensor.shape), tensor.stride(), int(tensor.storage_offset()), tensor.dtype)

    @staticmethod
    def of_shape(shape: tuple[int, ...], dtype: torch.dtype) -> "Layout":
        """Returns the layout of a contiguous tensor."""
        strides = tuple(math.prod(max(size, 1) for size in shape[axis + 1 :]) for axis in range(len(shape)))
        return Layout(shape, strides, 0, dtype)

    def end(self) -> int:
        """Returns the position after the last element in the storage."""
        if 0 in self.shape:
            return self.offset
        return self.offset + 1 + sum((size - 1) * stride for size, stride in zip(self.shape, self.stride))

    def empty(self) -> torch.Tensor:
        """Returns a tensor with this layout. Its memory costs nothing until it is written."""
        return torch.empty(self.end(), dtype=self.dtype).as_strided(self.shape, self.stride, self.offset)

    def fake(self, mode: FakeTensorMode) -> FakeTensor:
        """Returns a fake tensor with this layout. Calling empty under the mode would do the same, but more slowly."""
        with no_dispatch(), torch._C.DisableTorchFunction():
            storage = torch.empty(self.end(), dtype=self.dtype, device="meta")
            return FakeTensor(mode, storage.as_strided(self.shape, self.stride, self.offset), torch.device("cpu"))


class Placeholder(torch.Tensor):
    """A tensor that will be computed on the mesh."""

    storage_id: Hashable
    """A value that is equal for placeholders that are views of the same memory."""
    origin: tuple[object, int] | None = None
    """The recorder that has produced the tensor, and its number there."""
    is_number = False
    """Whether the placeholder stands for the Python number that Tensor.item would have returned."""

    __torch_function__ = torch._C._disabled_torch_function_impl  # type: ignore[assignment]

    @staticmethod
    def __new__(cls: Any, layout: Layout, storage_id: Hashable) -> Any:
        tensor = torch.Tensor._make_wrapper_subclass(
            cls, layout.shape, strides=layout.stride, storage_offset=layout.offset, dtype=layout.dtype
        )
        tensor.storage_id = storage_id
        return tensor

    def __init__(self, layout: Layout, storage_id: Hashable) -> None:
        pass

    @classmethod
    def __torch_dispatch__(cls, *args: Any, **kwargs: Any) -> NoReturn:
        refuse("a tensor that the mesh will compute is used outside the traced function")

    def __repr__(self) -> str:  # type: ignore[override]
        return f"Placeholder({list(self.shape)}, {self.dtype})"

    def __round__(self, digits: int | None = None) -> NoReturn:
        refuse(DATA_DEPENDENT)

    def restride(self, layout: Layout) -> None:
        """Changes the shape in place, as squeeze_ and transpose_ do."""
        with torch._C._DisableTorchDispatch(), torch._C._AutoDispatchBelowAutograd():
            was_included = torch._C._meta_in_tls_dispatch_include()
            torch._C._set_meta_in_tls_dispatch_include(True)
            try:
                torch.ops.aten.as_strided_(self, layout.shape, layout.stride, layout.offset)
            finally:
                torch._C._set_meta_in_tls_dispatch_include(was_included)


def new_placeholder(layout: Layout, storage_id: Hashable) -> Placeholder:
    """Returns Placeholder(layout, storage_id) in half the time, for the recorder's thousands of calls in each step."""
    shape, stride, offset, dtype = layout
    tensor: Placeholder = _make(Placeholder, shape, stride, offset, None, dtype)
    tensor.storage_id = storage_id
    return tensor


class Selection(Placeholder):
    """A tensor whose length depends on a mask, so that it cannot be part of a graph itself."""

    location: Location


def is_number(x: Any) -> bool:
    return isinstance(x, Placeholder) and x.is_number


def mark_stale(tensor: torch.Tensor) -> None:
    """Notes that only the mesh will have the current elements of a real tensor and its views."""
    tensor.untyped_storage().is_stale = True  # type: ignore[attr-defined]


def is_stale(tensor: torch.Tensor) -> bool:
    """Reports whether a traced function has computed a tensor without giving it its elements."""
    return isinstance(tensor, Placeholder) or hasattr(tensor.untyped_storage(), "is_stale")


def storage_id(tensor: torch.Tensor) -> Hashable:
    """Returns a value that is equal for views of the same memory."""
    return tensor.storage_id if isinstance(tensor, Placeholder) else tensor.untyped_storage()._cdata


def layouts_of(result: Any) -> Any:
    """Replaces the tensors in an operator's result by their layouts."""
    if isinstance(result, (list, tuple)):
        return [layouts_of(item) for item in result]
    return Layout.of(result) if isinstance(result, torch.Tensor) else result
