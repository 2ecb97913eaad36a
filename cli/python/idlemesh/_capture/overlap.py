"""Finds the calls that PyTorch rejects because a tensor that they overwrite shares memory with itself or an operand."""

import itertools
import math
from collections.abc import Sequence
from typing import Any

import torch

from .._ops.aten import name_of
from .placeholder import Layout

MESSAGE = (
    "unsupported operation: some elements of the written-to tensor and of an input tensor, or several elements of the "
    "written-to tensor, refer to a single memory location. Please clone() the tensor before performing the operation."
)

# These operators move elements to other positions, so not even the written tensor itself may be an operand.
_REORDERING = {
    *("cat", "gather", "index_add", "index_copy", "index_put", "index_reduce", "index_select", "kthvalue"),
    *("masked_select", "put", "scatter", "scatter_add", "scatter_reduce", "take"),
}
# These also refuse a written tensor that repeats its elements.
_NOT_REPEATING = _REORDERING - {"index_put"} | {"bernoulli", "copy", "masked_scatter"}


def conflicts(op: Any, operands: Sequence[Layout], written: Sequence[int]) -> list[tuple[int, int]]:
    """Returns the pairs of operands that must not be views of the same memory. A tensor may conflict with itself."""
    name = name_of(op).removeprefix("aten.").rstrip("_")
    is_elementwise = torch.Tag.pointwise in op.tags and name not in ("fill", "masked_fill")
    has_mask = name == "index_put" and any(x.dtype is torch.bool for x in operands[1:-1])
    if has_mask and math.prod(operands[-1].shape) == 1:
        return []  # PyTorch runs x[mask] = value as masked_fill.
    if name == "copy" and len(set(operands)) == 1:
        return []  # PyTorch skips a copy of a tensor to itself.
    outputs = itertools.combinations(written, 2) if any(arg.is_out for arg in op._schema.arguments) else ()
    pairs = [(i, j) for i, j in outputs if _overlap(operands[i], operands[j], allows_same=False)]
    for i in written:
        target = operands[i]
        repeats = any(size > 1 and stride == 0 for size, stride in zip(target.shape, target.stride))
        if repeats and 0 not in target.shape and (is_elementwise or name in _NOT_REPEATING):
            pairs.append((i, i))
        if is_elementwise or name == "copy" or name in _REORDERING:
            others = (j for j in range(len(operands)) if j != i)
            pairs += [(i, j) for j in others if _overlap(target, operands[j], allows_same=name not in _REORDERING)]
    return pairs


def _overlap(a: Layout, b: Layout, allows_same: bool) -> bool:
    """Reports whether two views of one memory share an element. Like PyTorch, it looks only at views without gaps."""
    if a.dtype is not b.dtype or not _is_dense(a) or not _is_dense(b):
        return False
    if (a.offset, a.end(), a.stride) == (b.offset, b.end(), b.stride):
        return not allows_same
    return a.offset < b.end() and b.offset < a.end()


def _is_dense(layout: Layout) -> bool:
    step = 1
    for stride, size in sorted(zip(layout.stride, layout.shape)):
        if size > 1 and stride != step:
            return False
        step *= size
    return math.prod(layout.shape) > 0
