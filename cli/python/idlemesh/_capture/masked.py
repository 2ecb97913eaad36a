"""Computes with x[mask] without knowing how many elements the mask selects.

A graph has fixed shapes, but the shape of x[mask] depends on the mask's elements. The result, a *selection*, therefore
keeps all rows of x, and a later reduction leaves out the rows that are not selected. Any use that needs the real shape
reads the mask on the client. That works if the mask depends only on the batch, and takes a graph for each number of
selected rows.
"""

import math
from collections.abc import Sequence
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor
from torch.utils import _pytree as pytree

from .._base.errors import Unsupported
from .._base.source import describe, here
from .._ops.aten import DATA_DEPENDENT, tensors_in
from .._ops.cross_entropy import cross_entropy
from .placeholder import Layout, Selection, refuse

_OPERATORS = ("add", "sub", "mul", "div", "truediv", "pow", "neg", "abs", "and", "or", "xor", "invert")
_COMPARISONS = ("eq", "ne", "lt", "le", "gt", "ge")
_FUNCTIONS = ("exp", "log", "log1p", "sqrt", "square", "sigmoid", "tanh", "clamp", "detach", "clone", "cpu")
_CONVERSIONS = ("float", "double", "half", "bfloat16", "long", "int", "bool")
_ELEMENTWISE = {form.format(name) for name in (*_OPERATORS, *_COMPARISONS) for form in ("{}", "__{}__", "__r{}__")}
_ELEMENTWISE |= {*_FUNCTIONS, *_CONVERSIONS}
_REDUCTIONS = ("sum", "mean", "any", "all", "max", "min")
_ALONG_AXIS = ("sum", "mean", "any", "all", "amax", "amin", "argmax", "argmin", "softmax", "log_softmax", "logsumexp")
_LOSSES = (F.mse_loss, F.l1_loss, F.smooth_l1_loss, F.huber_loss, F.binary_cross_entropy_with_logits)
_METADATA = {Tensor.dim, *(getattr(Tensor, name).__get__ for name in ("dtype", "device", "ndim", "requires_grad"))}


class Masked(Selection):
    """The result of rows[mask] for a boolean vector, stored as all of the rows and the mask."""

    rows: Tensor
    mask: Tensor
    exact: Tensor | None = None
    """The selection with its real shape, once something has needed that."""

    @staticmethod
    def of(rows: Tensor, mask: Tensor) -> "Masked":
        masked = Masked(Layout.of_shape(tuple(rows.shape), rows.dtype), object())
        masked.rows, masked.mask = rows, mask
        masked.location = here()
        if rows.requires_grad:  # A custom autograd function gets this object itself, where its gradient would end.
            masked.requires_grad_().register_hook(lambda _: refuse(DATA_DEPENDENT))
        return masked

    def filled(self, value: float, rows: Tensor | None = None) -> Tensor:
        """Returns all rows, with a value in those that are not selected. No gradient reaches those, not even NaN."""
        rows = self.rows if rows is None else rows
        mask = self.mask.view(-1, *[1] * (self.rows.dim() - 1))
        return torch.where(mask, rows, torch.full((), value, dtype=rows.dtype))

    def realized(self) -> Tensor:
        """Returns the selection with its real shape, for which Python must be able to read the mask."""
        if self.exact is None:
            try:
                indices = self.mask.nonzero()[:, 0]
            except Unsupported:  # The line with x[mask] explains the refusal better than the line that needs the shape.
                raise Unsupported(DATA_DEPENDENT + describe(self.location)) from None
            with torch.set_grad_enabled(self.rows.requires_grad):
                self.exact = self.rows.index_select(0, indices)
        return self.exact


class Selections:
    """The selections of one recording."""

    def __init__(self) -> None:
        # This maps a mask's ID and version to the mask and a flat copy of it.
        self._masks: dict[tuple[int, int], tuple[Tensor, Tensor]] = {}

    def select(self, x: Tensor, mask: Tensor) -> Tensor:
        key = id(mask), len(self._masks) if mask.is_inference() else mask._version
        if key not in self._masks:
            self._masks[key] = mask, mask.flatten().clone()
        return Masked.of(x.flatten(0, mask.dim() - 1).clone(), self._masks[key][1])

    @property
    def exist(self) -> bool:
        return bool(self._masks)

    def are_among(self, args: Sequence[Any], kwargs: dict[str, Any]) -> bool:
        return self.exist and any(type(x) is Masked for x in tensors_in([args, *kwargs.values()]))


def is_selection(x: Tensor, index: Any) -> bool:
    """Reports whether x[index] selects with one mask over the first axes."""
    is_mask = isinstance(index, Tensor) and index.dtype is torch.bool and index.dim() > 0
    return is_mask and index.shape == x.shape[: index.dim()]


def realized(arguments: Any) -> Any:
    return pytree.tree_map_only(Masked, Masked.realized, arguments)


def call_lazily(func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Calls a function on selections, or returns NotImplemented if it needs their real shapes."""
    tensors = list(tensors_in([args, *kwargs.values()]))
    selections = [x for x in tensors if isinstance(x, Masked)]
    first, name = selections[0], getattr(func, "__name__", "")
    if any(x.mask is not first.mask or x.exact is not None for x in selections) or "out" in kwargs:
        return NotImplemented
    if func in _METADATA:
        return func(first.rows)
    if name in ("to", "type_as") and args[0] is first and len(selections) == 1:
        return Masked.of(func(first.rows, *args[1:], **kwargs), first.mask)
    if func is F.cross_entropy:
        return _cross_entropy(*args, **kwargs)
    if not all(x.dim() == first.dim() if isinstance(x, Masked) else x.dim() < first.dim() for x in tensors):
        return NotImplemented
    if name in _REDUCTIONS and len(args) == 1 and not kwargs:
        return _reduce(name, first)
    axis = args[1] if len(args) > 1 else kwargs.get("dim")
    is_within_rows = name in _ALONG_AXIS and type(axis) is int and axis % first.dim() > 0
    if name in _ELEMENTWISE or is_within_rows:
        return _by_rows(func, first, args, kwargs)
    if func in _LOSSES and _has_only_reduction(kwargs) and kwargs.get("weight") is None:
        return _reduce(kwargs["reduction"], _by_rows(func, first, args, kwargs | {"reduction": "none"}))
    return NotImplemented


def _has_only_reduction(options: dict[str, Any]) -> bool:
    return options.get("size_average") is None and options.get("reduce") is None


def _by_rows(func: Any, first: Masked, args: Sequence[Any], kwargs: dict[str, Any]) -> Masked:
    """Applies a function that treats each row by itself to all rows, and selects from the result with the same mask."""

    def operand(x: Tensor) -> Tensor:
        rows = x.rows if isinstance(x, Masked) else x
        return first.filled(1, rows) if rows.requires_grad else rows

    args, kwargs = pytree.tree_map_only(Tensor, operand, (args, kwargs))
    return Masked.of(func(*args, **kwargs), first.mask)


def _reduce(name: str, x: Masked) -> Any:
    if name == "none":
        return x
    if name == "mean":
        count = x.mask.sum() * math.prod(x.rows.shape[1:])
        precise = torch.promote_types(x.dtype, torch.float32)
        return (x.filled(0).to(precise).sum() / count).to(x.dtype) if x.is_floating_point() else NotImplemented
    if name in ("max", "min"):
        if not x.is_floating_point():
            return NotImplemented
        torch._assert_async(x.mask.any(), f"{name}() of a selection needs at least one element, but its mask is all false")
    neutral = {"sum": 0, "any": 0, "all": 1, "max": -math.inf, "min": math.inf}[name]
    return getattr(x.filled(neutral), name)()


def _cross_entropy(logits: Tensor, target: Tensor, **options: Any) -> Any:
    if not isinstance(logits, Masked) or not isinstance(target, Masked) or target.is_floating_point():
        return NotImplemented
    loss = cross_entropy(logits.filled(0), target.filled(options["ignore_index"]), **options)
    return Masked.of(loss, logits.mask) if loss.dim() else loss
