"""Elementwise operators and reductions, where PyTorch's decomposition is missing, slow or imprecise."""

import functools
import math
from collections.abc import Sequence
from typing import Any

import torch

from ..._ops.aten import HALVES, aten
from ..rounding import rounded
from ._registry import decomposes, rewrites


def _real(x: Any) -> Any:
    return x if x.is_floating_point() else x.float()


@decomposes("round.decimals")
def round_to_decimals(x: Any, *, decimals: int) -> Any:
    factor = 10.0 ** abs(decimals)
    return (x * factor).round() / factor if decimals >= 0 else (x / factor).round() * factor


@decomposes("trunc")
def trunc(x: Any) -> Any:
    return torch.where(x < 0, x.ceil(), x.floor())


@decomposes("log2")
def log2(x: Any) -> Any:
    """Computes log2 so that it is exact for powers of two, because callers round the result."""
    estimate = x.log() / math.log(2)
    return torch.where(torch.exp2(estimate.round()) == x, estimate.round(), estimate)


@decomposes("log10")
def log10(x: Any) -> Any:
    return x.log() / math.log(10)


@decomposes("exp2")
def exp2(x: Any) -> Any:
    return torch.pow(2.0, _real(x))


@decomposes("floor_divide")
def floor_divide(a: Any, b: Any) -> Any:
    return torch.div(a, b, rounding_mode="floor")


@decomposes("rsub")
def rsub(a: Any, b: Any, alpha: float = 1) -> Any:
    if not isinstance(b, torch.Tensor):
        b = torch.full((), b, dtype=torch.result_type(a, b))
    return torch.sub(b, a, alpha=alpha)


def _compare(op: Any, a: Any, b: Any) -> Any:
    """Rounds both operands to the 16-bit type in which PyTorch compares them, so that x.half() == 0.1 can hold."""
    dtype = torch.result_type(a, b)
    if dtype not in HALVES or all(getattr(x, "dtype", None) is dtype for x in (a, b)):
        return NotImplemented
    operands = (x if isinstance(x, torch.Tensor) else torch.full((), x, dtype=torch.float32) for x in (a, b))
    return op(*(x if x.dtype is dtype else rounded(x, dtype) for x in operands))


for _name in ("eq", "ne", "lt", "le", "gt", "ge"):
    decomposes(_name)(functools.partial(_compare, getattr(torch, _name)))


@decomposes("clamp_min")
def clamp_min(x: Any, low: Any) -> Any:
    return x.clamp(min=low)


@decomposes("clamp_max")
def clamp_max(x: Any, high: Any) -> Any:
    return x.clamp(max=high)


@decomposes("fmax")
def fmax(a: Any, b: Any) -> Any:
    return torch.where(b.isnan() | (a >= b), a, b)


@decomposes("fmin")
def fmin(a: Any, b: Any) -> Any:
    return torch.where(b.isnan() | (a <= b), a, b)


@decomposes("hardshrink_backward", "softshrink_backward")
def shrink_backward(gradient: Any, x: Any, limit: float) -> Any:
    return torch.where(x.abs() <= limit, 0, gradient)


@decomposes("signbit")
def signbit(x: Any) -> Any:
    return (x < 0) | (1 / x < 0)


@decomposes("linalg_vector_norm")
def vector_norm(
    x: Any, order: float = 2, dim: Sequence[int] | None = None, keepdim: bool = False, *, dtype: Any = None
) -> Any:
    axes = list(dim or ())
    if order == 2:
        return (x * x).sum(axes).sqrt()
    if order == 0:
        return (x != 0).float().sum(axes)
    if math.isinf(order):
        return x.abs().amax(axes) if order > 0 else x.abs().amin(axes)
    return (x.abs() ** order).sum(axes) ** (1 / order)


@decomposes("_cdist_forward")
def cdist(a: Any, b: Any, p: float, mode: int | None) -> Any:
    return torch.linalg.vector_norm(a.unsqueeze(-2) - b.unsqueeze(-3), p, -1)


def _distance_gradients(gradient: Any, differences: Any, p: float, distances: Any) -> Any:
    """Returns the gradient of each difference, given those of their p-norms over the last axis."""
    gradient, distances, sizes = gradient.unsqueeze(-1), distances.unsqueeze(-1), differences.abs()
    if p == 0:
        return torch.zeros_like(differences)
    factors = sizes == distances if math.isinf(p) else (sizes / distances) ** (p - 1)
    return torch.where(sizes == 0, 0, differences.sign() * factors * gradient)


@decomposes("_cdist_backward")
def cdist_backward(gradient: Any, a: Any, b: Any, p: float, distances: Any) -> Any:
    return _distance_gradients(gradient, a.unsqueeze(-2) - b.unsqueeze(-3), p, distances).sum(-2)


def _pairs(count: int) -> Any:
    return torch.tensor([(i, j) for i in range(count) for j in range(i + 1, count)], dtype=torch.int64).reshape(-1, 2).T


@decomposes("_pdist_forward")
def pdist(x: Any, p: float = 2) -> Any:
    first, second = _pairs(len(x))
    return torch.linalg.vector_norm(x[first] - x[second], p, -1)


@decomposes("_pdist_backward")
def pdist_backward(gradient: Any, x: Any, p: float, distances: Any) -> Any:
    first, second = _pairs(len(x))
    terms = _distance_gradients(gradient, x[first] - x[second], p, distances)
    return torch.zeros_like(x).index_add(0, first, terms).index_add(0, second, -terms)


@rewrites("_assert_tensor_metadata", "_assert_scalar")
def skip_static_assertion(*args: Any, **kwargs: Any) -> None:
    """Drops an assertion that needs no elements, which has passed when its call was recorded."""


@decomposes("dot", "vdot")
def dot(a: Any, b: Any) -> Any:
    return aten.mm(a[None], b[:, None])


@decomposes("mv")
def mv(matrix: Any, vector: Any) -> Any:
    return aten.mm(matrix, vector[:, None])


@decomposes("addmm.default")
def addmm(x: Any, a: Any, b: Any, *, beta: float = 1, alpha: float = 1) -> Any:
    return NotImplemented if x.is_floating_point() else x * int(beta) + aten.mm(a, b) * int(alpha)


@decomposes("addbmm")
def addbmm(x: Any, a: Any, b: Any, *, beta: float = 1, alpha: float = 1) -> Any:
    return torch.addmm(x, a.transpose(0, 1).flatten(1), b.flatten(0, 1), beta=beta, alpha=alpha)


@decomposes("linalg_solve_triangular")
def solve_triangular(a: Any, b: Any, *, upper: bool, left: bool = True, unitriangular: bool = False) -> Any:
    """Solves a triangular system by recursive block substitution, so that most of the work is in matmuls."""

    def solve_lower(a: Any, b: Any) -> Any:
        half = a.shape[-1] // 2
        if half == 0:
            return b if unitriangular else b / a
        top = solve_lower(a[..., :half, :half], b[..., :half, :])
        return torch.cat([top, solve_lower(a[..., half:, half:], b[..., half:, :] - a[..., half:, :half] @ top)], -2)

    if not left:
        a, b, upper = a.mT, b.mT, not upper
    b = b.expand(*torch.broadcast_shapes(a.shape[:-2], b.shape[:-2]), -1, -1)
    x = solve_lower(a.flip(-2, -1), b.flip(-2)).flip(-2) if upper else solve_lower(a, b)
    return x if left else x.mT
