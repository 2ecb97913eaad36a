"""Indexing, scattering and counting."""

from collections.abc import Sequence
from typing import Any

import torch

from ..._base.errors import Unsupported
from ..._ops.aten import DATA_DEPENDENT, aten
from ._registry import decomposes


def _is_mask(index: Any) -> bool:
    return index is not None and index.dtype in (torch.bool, torch.uint8)


@decomposes("index_put", "_unsafe_index_put", "_index_put_impl")
def index_put(x: Any, indices: Sequence[Any], values: Any, accumulate: bool = False, unsafe: bool = False) -> Any:
    """Replaces x[mask] = value by a selection. The number of other values would depend on the mask."""
    if not any(map(_is_mask, indices)):
        return aten.index_put(x, indices, values, accumulate)
    given = [(axis, index) for axis, index in enumerate(indices) if index is not None]
    axis, mask = given[0]
    trailing = x.dim() - axis - mask.dim()
    if len(given) > 1 or values.shape[: max(values.dim() - trailing, 0)].numel() != 1:
        raise Unsupported(DATA_DEPENDENT)
    values = values.reshape(values.shape[max(values.dim() - trailing, 0) :])
    return torch.where(mask.bool().reshape(*mask.shape, *[1] * trailing), x + values if accumulate else values, x)


def _along(x: Any, dim: int, index: Any) -> list[Any]:
    """Returns the indices for index_put. The selection refuses a negative one, which index_put would accept."""
    return [None] * (dim % x.dim()) + [torch.arange(x.shape[dim]).index_select(0, index.reshape(-1))]


@decomposes("index_add")
def index_add(x: Any, dim: int, index: Any, source: Any, *, alpha: float = 1) -> Any:
    x, source = torch.atleast_1d(x, source if alpha == 1 else (source * alpha).to(x.dtype))
    return aten.index_put(x, _along(x, dim, index), source, True)


@decomposes("index_copy")
def index_copy(x: Any, dim: int, index: Any, source: Any) -> Any:
    x, source = torch.atleast_1d(x, source)
    return aten.index_put(x, _along(x, dim, index), source)


@decomposes("index_fill")
def index_fill(x: Any, dim: int, index: Any, value: Any) -> Any:
    """Accepts a negative index, unlike index_copy, to which PyTorch's decomposition leads."""
    x = torch.atleast_1d(x)
    value = value.to(x.dtype) if isinstance(value, torch.Tensor) else x.new_full((), value)
    return aten.index_put(x, [None] * (dim % x.dim()) + [index.reshape(-1)], value)


@decomposes("index_reduce")
def index_reduce(x: Any, dim: int, index: Any, source: Any, reduce: str, *, include_self: bool = True) -> Any:
    x, source = torch.atleast_1d(x, source)
    index = index.long().reshape(-1, *[1] * (x.dim() - 1 - dim % x.dim())).expand(source.shape)
    return x.scatter_reduce(dim, index, source, reduce, include_self=include_self)


@decomposes("scatter_reduce")
def scatter_reduce(x: Any, dim: int, index: Any, source: Any, reduce: str, *, include_self: bool = True) -> Any:
    """Keeps sums and means on the device. The runner computes the other reductions in the module."""
    if reduce not in ("sum", "mean"):
        return NotImplemented
    counts = torch.zeros(x.shape, dtype=torch.float32).scatter_add(dim, index, torch.ones(index.shape).float())
    total = (x if include_self else x.masked_fill(counts > 0, 0)).scatter_add(dim, index, source)
    if reduce == "sum":
        return total
    counts = counts + 1 if include_self else counts.clamp(min=1)
    return total / counts if x.is_floating_point() else total // counts.long()


@decomposes("scatter.reduce", "scatter.value_reduce")
def scatter_with_reduction(x: Any, dim: int, index: Any, source: Any, *, reduce: str) -> Any:
    if not isinstance(source, torch.Tensor):
        source = x.new_full(index.shape, source)
    return x.scatter_reduce(dim, index, source, "sum" if reduce == "add" else "prod")


@decomposes("masked_scatter")
def masked_scatter(x: Any, mask: Any, source: Any) -> Any:
    x, mask = torch.broadcast_tensors(x, mask)
    if source.numel() == 0:
        return x
    positions = (mask.flatten().cumsum(0) - 1).clamp(min=0)
    return torch.where(mask, source.flatten()[positions].reshape(x.shape), x)


@decomposes("masked_scatter_backward")
def masked_scatter_backward(gradient: Any, mask: Any, shape: Sequence[int]) -> Any:
    count, mask = torch.Size(shape).numel(), mask.expand(gradient.shape).flatten()
    positions = torch.where(mask, mask.cumsum(0) - 1, count)  # The other elements go to a spare position.
    return gradient.new_zeros(count + 1).index_add(0, positions, gradient.flatten())[:count]


@decomposes("take")
def take(x: Any, index: Any) -> Any:
    return x.flatten()[index]


@decomposes("put")
def put(x: Any, index: Any, source: Any, accumulate: bool = False) -> Any:
    return x.flatten().index_put((index.flatten(),), source.flatten(), accumulate)


@decomposes("embedding_dense_backward")
def embedding_backward(gradient: Any, indices: Any, count: int, padding_index: int, by_frequency: bool) -> Any:
    if not by_frequency:
        return NotImplemented
    uses = gradient.new_zeros(count).index_add(0, indices.flatten(), gradient.new_ones(indices.numel()))
    return aten.embedding_dense_backward(gradient, indices, count, padding_index, False) / uses.clamp(min=1)[:, None]


@decomposes("embedding_renorm")
def embedding_renorm(weight: Any, indices: Any, max_norm: float, order: float) -> Any:
    rows = weight[indices.flatten()]
    norms = torch.linalg.vector_norm(rows, order, 1, keepdim=True)
    return weight.index_put(
        (indices.flatten(),), torch.where(norms > max_norm, rows * (max_norm / (norms + 1e-7)), rows)
    )


@decomposes("histc")
def histc(x: Any, bins: int = 100, low: Any = 0, high: Any = 0) -> Any:
    x = x.flatten().to(torch.promote_types(x.dtype, torch.float32))
    if low == high and x.numel():
        low, high = x.amin(), x.amax()
        low, high = low - (low == high).float(), high + (low == high).float()
    counted = (x >= low) & (x <= high)
    positions = torch.where(counted, (x - low) * bins / (high - low), 0).long().clamp(max=bins - 1)
    return x.new_zeros(bins).index_add(0, positions, counted.to(x.dtype))


@decomposes("searchsorted")
def searchsorted(
    boundaries: Any, x: Any, *, out_int32: bool = False, right: bool = False, side: Any = None, sorter: Any = None
) -> Any:
    dtype = torch.result_type(boundaries, x)
    x = x if isinstance(x, torch.Tensor) else torch.full((), x, dtype=dtype)
    if sorter is not None:
        boundaries = boundaries.gather(-1, sorter)
    return aten.searchsorted.Tensor(boundaries.to(dtype), x.to(dtype), right=right or side == "right")


@decomposes("bucketize")
def bucketize(x: Any, boundaries: Any, *, out_int32: bool = False, right: bool = False) -> Any:
    return torch.searchsorted(boundaries, x, right=right)


@decomposes("repeat_interleave.Tensor")
def repeat_interleave(repeats: Any, *, output_size: int) -> Any:
    return torch.searchsorted(repeats.cumsum(0), torch.arange(output_size), right=True)


@decomposes("kthvalue")
def kthvalue(x: Any, k: int, dim: int = -1, keepdim: bool = False) -> Any:
    return tuple(result.select(dim, k - 1) for result in torch.atleast_1d(x).sort(dim=dim, stable=True))


@decomposes("median.dim")
def median(x: Any, dim: int, keepdim: bool = False) -> Any:
    x = torch.atleast_1d(x)
    positions = x.sort(dim=dim, stable=True)[1].narrow(dim, (x.shape[dim] - 1) // 2, 1)
    positions = torch.where(x.isnan().any(dim, True), x.isnan().float().argmax(dim, True), positions)
    return x.gather(dim, positions), positions


@decomposes("median.default")
def median_of_all(x: Any) -> Any:
    return median(x.flatten(), 0)[0] if x.numel() else x.new_full((), torch.nan)
