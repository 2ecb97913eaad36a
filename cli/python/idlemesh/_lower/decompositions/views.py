"""Views with several results, and copies of views."""

import itertools
from collections.abc import Sequence
from typing import Any

import torch

from ..._ops.aten import aten
from ._registry import decomposes, rewrites


@rewrites("split_with_sizes")
def split_with_sizes(x: Any, sizes: Sequence[int], dim: int = 0) -> list[Any]:
    if sum(sizes) != x.shape[dim]:
        raise RuntimeError(f"the sizes {list(sizes)} do not add up to the length {x.shape[dim]}")
    return [aten.slice(x, dim, end - size, end) for size, end in zip(sizes, itertools.accumulate(sizes))]


@rewrites("split.Tensor")
def split(x: Any, size: int, dim: int = 0) -> list[Any]:
    return [aten.slice(x, dim, start, start + size) for start in range(0, max(x.shape[dim], 1), max(size, 1))]


@rewrites("unbind.int")
def unbind(x: Any, dim: int = 0) -> list[Any]:
    return [x.select(dim, i) for i in range(x.shape[dim])]


# The results of these count as copies, so that a recurrent cell's write to one gate does not rebuild the others.
decomposes("unsafe_split", "split_copy")(split)
decomposes("unsafe_split_with_sizes", "split_with_sizes_copy")(split_with_sizes)
decomposes("unbind_copy")(unbind)


@rewrites("lift_fresh", "prims::view_of")
def alias(x: Any) -> Any:
    return aten.alias(x)


@rewrites("view.dtype")
def view_as_type(x: Any, dtype: torch.dtype) -> Any:
    return aten.alias(x) if dtype == x.dtype else NotImplemented


@decomposes("as_strided_scatter")
def as_strided_scatter(x: Any, source: Any, size: Sequence[int], stride: Sequence[int], offset: Any = None) -> Any:
    result = torch.empty_strided(x.shape, x.stride(), dtype=x.dtype).copy_(x)
    result.as_strided(size, stride, 0 if offset is None else offset - x.storage_offset()).copy_(source)
    return result


@decomposes("diagonal_scatter")
def diagonal_scatter(x: Any, source: Any, offset: int = 0, dim1: int = 0, dim2: int = 1) -> Any:
    result = x.clone()
    result.diagonal(offset, dim1, dim2).copy_(source)
    return result


@decomposes("view_copy.default")
def view_copy(x: Any, shape: Sequence[int]) -> Any:
    return x.reshape(shape)


@rewrites("_efficientzerotensor")
def zeros(shape: Sequence[int], **options: Any) -> Any:
    return torch.zeros(shape, dtype=options.get("dtype"))


@decomposes("stack")
def stack(tensors: Sequence[Any], dim: int = 0) -> Any:
    return torch.cat([x.unsqueeze(dim) for x in tensors], dim)


@decomposes("empty_permuted")
def empty_permuted(size: Sequence[int], layout: Sequence[int], /, **options: Any) -> Any:
    return torch.empty(size, dtype=options.get("dtype"))


@decomposes("prims::convert_element_type")
def convert_element_type(x: Any, dtype: torch.dtype) -> Any:
    return aten._to_copy(x, dtype=dtype)
