"""Expresses in float64 the operators that the runner has only in float32."""

import functools
import math
from collections.abc import Sequence
from typing import Any

import torch
from torch._decomp import decomposition_table
from torch.utils import _pytree as pytree

from ..._ops.aten import aten, bind, name_of, tensors_in
from ..._ops.float64 import is_move
from ._registry import FLOAT64, Function, decomposes_float64

_COMPARISONS = {f"aten.{name}" for name in ("eq", "ne", "lt", "le", "gt", "ge")}


@functools.cache
def find(op: Any) -> Function | None:
    """Returns the decomposition of one of the runner's operators that lacks float64."""
    return FLOAT64.get(name_of(op)) or decomposition_table.get(op)


def computing_type(op: Any, args: Sequence[Any], kwargs: Any, results: Any) -> torch.dtype | None:
    """Returns the type in which a call computes if float64 takes part in it, and otherwise None.

    That need not be float64, because PyTorch converts a tensor without axes to the type of the other operand.
    """
    outputs = list(tensors_in(results))
    has_float64 = any(x.dtype is torch.float64 for x in (*tensors_in([*args, *kwargs.values()]), *outputs))
    if name_of(op) in _COMPARISONS:
        dtype = torch.result_type(*args[:2])
        return dtype if has_float64 or dtype is torch.float64 else None
    if not has_float64 or is_move(op):
        return None
    dtype = outputs[0].dtype
    return dtype if dtype.is_floating_point or bind(op, args, kwargs).get("dtype") else torch.float64


def converted(op: Any, dtype: torch.dtype, /, *args: Any, **kwargs: Any) -> Any:
    """Makes a call with its tensors of float64 converted to the type in which it computes."""
    args, kwargs = pytree.tree_map_only(
        torch.Tensor, lambda x: x.to(dtype) if x.dtype is torch.float64 else x, (args, kwargs)
    )
    return op(*args, **kwargs)


@decomposes_float64("rand", "rand_like")
def uniform(like: Any, **options: Any) -> Any:
    """Joins the 24 bits of two numbers of float32."""
    high, low = (torch.rand(getattr(like, "shape", like), dtype=torch.float32).double() for _ in range(2))
    return high + low * 2.0**-24


@decomposes_float64("randn", "randn_like")
def normal(like: Any, **options: Any) -> Any:
    """Uses the transform of Box and Muller."""
    return (-2 * (1 - uniform(like)).log()).sqrt() * (2 * math.pi * uniform(like)).cos()


@decomposes_float64("bernoulli")
def bernoulli(x: Any, p: Any = None, *, generator: None = None) -> Any:
    return uniform(x) < (x if p is None else p)


@decomposes_float64("native_dropout")
def dropout(x: Any, p: float, train: bool | None) -> Any:
    _, mask = aten.native_dropout(x.float(), p, train)
    return x * mask * (1 if train is False else 0 if p == 1 else 1 / (1 - p)), mask


@decomposes_float64("addmm")
def addmm(x: Any, a: Any, b: Any, *, beta: float = 1, alpha: float = 1) -> Any:
    product = aten.mm(a, b) if alpha == 1 else aten.mm(a, b) * alpha
    return product if beta == 0 else torch.add(product, x, alpha=beta)


@decomposes_float64("addcmul")
def addcmul(x: Any, a: Any, b: Any, *, value: float = 1) -> Any:
    return x + a.double() * value * b


@decomposes_float64("addcdiv")
def addcdiv(x: Any, a: Any, b: Any, *, value: float = 1) -> Any:
    return x + a.double() * value / b


@decomposes_float64("var_mean")
def variance_and_mean(x: Any, *args: Any, **options: Any) -> Any:
    if args and isinstance(args[0], bool):
        args = (None, *args)
    options |= dict(zip(("dim", "unbiased", "keepdim"), args))
    axes = list(options.get("dim") or ())
    correction = options.get("correction")
    correction = int(options.get("unbiased", True)) if correction is None else correction
    mean = x.mean(axes, keepdim=True)
    deviations = x - mean
    return (deviations * deviations).sum(axes) / max(x.numel() // max(mean.numel(), 1) - correction, 0), mean


@decomposes_float64("var")
def variance(x: Any, *args: Any, **options: Any) -> Any:
    return variance_and_mean(x, *args, **options)[0]


@decomposes_float64("native_layer_norm")
def layer_norm(x: Any, shape: Sequence[int], weight: Any, bias: Any, eps: float) -> Any:
    var, mean = variance_and_mean(x, list(range(-len(shape), 0)), False)
    scale = (var.reshape(mean.shape) + eps).rsqrt()
    y = (x - mean) * scale
    y = y if weight is None else y * weight
    return y if bias is None else y + bias, mean, scale


@decomposes_float64("embedding_dense_backward")
def embedding_backward(gradient: Any, indices: Any, rows: int, padding: int, scales: bool) -> Any:
    if scales:
        return NotImplemented
    used = torch.where((indices == padding).unsqueeze(-1), 0, gradient)
    return gradient.new_zeros(rows, gradient.shape[-1]).index_put([indices], used, accumulate=True)


def _windows(shape: Sequence[int], size: Sequence[int], stride: Any, dilation: Any) -> torch.Tensor:
    """Returns the row-major positions in an image of each window's elements, by element and then by window."""
    rank, positions = len(shape), torch.zeros((), dtype=torch.int64)
    for axis, (length, width) in enumerate(zip(shape, size)):
        step, gap = stride[axis % len(stride)], dilation[axis % len(dilation)]
        within = torch.arange(width).view(-1, *[1] * (2 * rank - axis - 1)) * gap
        starts = torch.arange(0, length - gap * (width - 1), step).view(-1, *[1] * (rank - axis - 1))
        positions = positions * length + within + starts
    return positions.reshape(math.prod(size), -1)


def _columns(x: Any, size: Sequence[int], stride: Any, padding: Any, dilation: Any, groups: int) -> Any:
    """Returns the windows of images as a matrix for each image and group, the padded images, and the positions."""
    padded = aten.constant_pad_nd(x, _pads(padding, len(size)))
    positions = _windows(padded.shape[2:], size, stride, dilation)
    return padded.flatten(2)[:, :, positions].reshape(len(x), groups, -1, positions.shape[1]), padded, positions


def _pads(padding: Sequence[int], rank: int) -> list[int]:
    return [padding[axis % len(padding)] for axis in reversed(range(rank)) for _ in range(2)]


@decomposes_float64("convolution")
def convolution(x: Any, weight: Any, bias: Any, stride: Any, padding: Any, dilation: Any, *rest: Any) -> Any:
    is_transposed, _, groups = rest
    if is_transposed:
        return NotImplemented
    columns, _, _ = _columns(x, weight.shape[2:], stride, padding, dilation, groups)
    y = (weight.reshape(groups, len(weight) // groups, -1) @ columns).flatten(1, 2)
    return y if bias is None else y + bias[:, None]


@decomposes_float64("convolution_backward")
def convolution_backward(gradient: Any, x: Any, weight: Any, _: Any, stride: Any, padding: Any, *rest: Any) -> Any:
    dilation, is_transposed, _, groups, _ = rest
    if is_transposed:
        return NotImplemented
    columns, padded, positions = _columns(x, weight.shape[2:], stride, padding, dilation, groups)
    filters = weight.reshape(groups, len(weight) // groups, -1)
    by_group = gradient.reshape(len(x), *filters.shape[:2], -1)
    of_columns = (filters.mT @ by_group).reshape(*x.shape[:2], -1)
    of_padded = torch.zeros_like(padded).flatten(2).index_add(2, positions.flatten(), of_columns)
    of_x = aten.constant_pad_nd(of_padded.reshape(padded.shape), [-n for n in _pads(padding, x.dim() - 2)])
    return of_x, (by_group @ columns.mT).sum(0), by_group.sum([0, 3])
