"""Expresses the operators that the runner lacks by those that it has.

This package's decompositions come first, then the runner's operators, and then PyTorch's decompositions.
"""

import functools
from typing import Any

from torch._decomp import decomposition_table

from ..._ops.aten import is_native, name_of
from . import convolution, elementwise, experts, float64, indexing, layers, losses, pooling, random, resampling, views
from ._registry import DECOMPOSITIONS, REWRITES, Function

__all__ = [
    "convolution",
    "elementwise",
    "experts",
    "find",
    "float64",
    "indexing",
    "layers",
    "losses",
    "own",
    "pooling",
    "random",
    "resampling",
    "rewrite",
    "views",
]


@functools.cache
def rewrite(op: Any) -> Function | None:
    """Returns the function that replaces an operator entirely."""
    return REWRITES.get(str(op)) or REWRITES.get(name_of(op))


@functools.cache
def own(op: Any) -> Function | None:
    """Returns this package's decomposition of an operator."""
    if op._overloadname == "vec" or op._schema.is_mutable:  # Both kinds become calls of the ordinary overload.
        return None
    return DECOMPOSITIONS.get(str(op)) or DECOMPOSITIONS.get(name_of(op))


@functools.cache
def find(op: Any) -> tuple[Function, ...]:
    """Returns the decompositions to try for an operator, in order."""
    candidates = [own(op)]
    if op.namespace == "prims":  # PyTorch's decompositions end in these, and each names its equivalent in ATen.
        candidates.append(getattr(op, "impl_aten", None))
    elif not is_native(op):
        candidates.append(decomposition_table.get(op))
    return tuple(function for function in candidates if function is not None)
